package provision

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/gateway"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/run"
	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/filelock"
	"github.com/keyquorum/keyquorum/internal/plainfile"
)

// The names that start adds to those of setup.
const (
	firstNode                = "n1"
	startFile, startLockFile = "start.json", "start.lock"
	appEnvFile               = "app.env"
	// foundedFile is hidden, so that it stays if the folder's content is moved away with a shell's "*".
	foundedFile = ".founded"
)

const startFormat = 1

// startState is the content of start.json.
type startState struct {
	Format int `json:"format"`
	// Dir, Hosts and Port are what the other files were written for.
	Dir   string   `json:"dir"`
	Hosts []string `json:"hosts"`
	Port  int      `json:"port"`
	// Cluster is empty until the first run is complete.
	Cluster string `json:"cluster,omitempty"`
	// AppAPI and AppListen are the flags' last values. Release 0.1.0 ignores them.
	AppAPI    bool   `json:"appApi,omitempty"`
	AppListen string `json:"appListen,omitempty"`
	// OwnHost is the last advertised host that was found among this machine's addresses.
	OwnHost string `json:"ownHost,omitempty"`
	// ForwardedHost is the last advertised host that was not among them, which has been reported.
	ForwardedHost string `json:"forwardedHost,omitempty"`
	// Pending is the address that the other files are being changed to. grow sets it for the node's next start.
	Pending *startAddress `json:"pending,omitempty"`
}

type startAddress struct {
	Hosts []string `json:"hosts"`
	Port  int      `json:"port"`
}

// with returns the state with the hosts and the port, where they are given.
func (s startState) with(hosts []string, port int) startState {
	if len(hosts) > 0 {
		s.Hosts = hosts
	}
	s.Port = cmp.Or(port, s.Port)
	return s
}

// node always includes loopback, so that applications on this machine keep working when the node gets another host.
func (s startState) node() setupNode {
	hosts := slices.Concat(s.Hosts, []string{"127.0.0.1", "localhost"})
	return setupNode{name: firstNode, hosts: slices.Compact(hosts), port: s.Port, local: true}
}

// startDir is the folder of start, locked by this process. It has the layout of setup, which can add nodes to it.
type startDir struct {
	Setup

	lock   *os.File
	state  startState
	warned time.Time // of a failed renewal
	// app is the application API; nil unless it is chosen.
	app *gateway.Embedded
	// appToken is the API token with which app runs.
	appToken atomic.Pointer[string]
}

func lockStartDir(path string) (*startDir, error) {
	d := &startDir{Setup: Setup{Dir: path, IfMissing: true}}
	if err := cmp.Or(plainfile.CheckNotService(d.existingFolder()), d.checkNotMoved()); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return nil, err
	}
	if err := plainfile.MakeDir(path); err != nil {
		return nil, err
	}
	err := d.checkOwn()
	if err != nil {
		return nil, err
	}
	if d.lock, err = plainfile.OpenFile(d.in(startLockFile), os.O_RDWR|os.O_CREATE, 0o600); err != nil {
		return nil, err
	}
	if err = filelock.Lock(d.lock); errors.Is(err, filelock.ErrInUse) {
		err = fmt.Errorf(`%s is in use by another "keyquorum start": stop that one first, or name another folder`, path)
	}
	if err != nil {
		return nil, errors.Join(err, d.lock.Close())
	}
	return d, nil
}

// checkOwn refuses a folder with other files. They could belong to a cluster that runs elsewhere.
func (d *startDir) checkOwn() error {
	entries, err := os.ReadDir(d.Dir)
	if err != nil || exists(d.in(startFile)) {
		return err
	}
	for _, entry := range entries {
		name := entry.Name()
		if !slices.Contains([]string{startLockFile, ".gitignore", "lost+found"}, name) &&
			!strings.HasPrefix(name, plainfile.TempPrefix) {
			return fmt.Errorf(`%s has %s, but no %s: name a new or empty folder; `+
				`or, to run a node that is there, use "keyquorum serve"`, d.Dir, name, startFile)
		}
	}
	return nil
}

// established reports whether applications may have used the cluster. If so, start never founds one again.
func (d *startDir) established() bool { return d.state.Cluster != "" || exists(d.in(appEnvFile)) }

// grown reports whether the folder has other nodes. Its own then gets the data from them, and never founds a cluster.
func (d *startDir) grown() bool { return len(d.existingNodes()) > 1 }

// spansMachines reports whether a node of the folder runs on another machine.
func (d *startDir) spansMachines() bool {
	return slices.ContainsFunc(d.existingNodes(), func(n setupNode) bool { return n.name != firstNode && n.exposed() })
}

// prepare creates the node's files, or updates them for another folder, host or port.
func (d *startDir) prepare(ctx context.Context, hosts []string, port int) (err error) {
	d.state, err = readStartState(d.in(startFile))
	if errors.Is(err, fs.ErrNotExist) {
		defaults := startState{Format: startFormat, Dir: d.Dir, Hosts: []string{"127.0.0.1"}, Port: defaultPort}
		err = d.save(defaults.with(hosts, port))
	}
	if err == nil && d.state.Cluster == "" {
		err = d.removeLeftovers()
	}
	if err == nil && d.state.Pending == nil && !d.established() && !cli.HasNode(d.in(firstNode, dataFolder)) {
		err = d.create(ctx)
	}
	if err != nil {
		return err
	}
	if settings := d.in(firstNode, serveSettings); !exists(settings) {
		return fmt.Errorf(`%s is missing: put it back, or create it with "keyquorum setup %s --if-missing --node %s=%s"`,
			settings, d.Dir, firstNode, d.state.Hosts[0])
	}
	if err := d.followFolder(); err != nil {
		return err
	}
	if pending := d.state.Pending; pending != nil {
		if err := d.changeAddress(pending.Hosts, pending.Port); err != nil {
			return err
		}
	}
	return d.changeAddress(hosts, port)
}

func readStartState(path string) (state startState, err error) {
	text, err := plainfile.Read(path, cli.MaxInput, nil)
	if err != nil {
		return state, err
	}
	switch err := json.Unmarshal(text, &state); {
	case state.Format > startFormat:
		return state, fmt.Errorf("%s has format %d: use the version that wrote it, or a later one", path, state.Format)
	case err != nil || state.Dir == "" || len(state.Hosts) == 0 || state.Port == 0:
		return state, fmt.Errorf(`%s is damaged: put a good copy back, or run the node with "keyquorum serve"`, path)
	}
	return state, nil
}

func (d *startDir) save(state startState) error {
	text, err := json.MarshalIndent(state, "", "  ")
	if err != nil {
		return err
	}
	d.state = state
	return plainfile.Replace(d.in(startFile), append(text, '\n'))
}

func (d *startDir) recordCluster(id string) error {
	if err := writeMark(d.in(foundedFile)); err != nil {
		return err
	}
	if d.state.Cluster == id {
		return nil
	}
	d.state.Cluster = id
	return d.save(d.state)
}

// create writes the keys and settings that an earlier run has not written.
func (d *startDir) create(ctx context.Context) error {
	nodes := []setupNode{d.state.node()}
	// A crash can keep MakeDir from writing this file.
	if err := d.unlessKept(plainfile.WriteNew(d.in(".gitignore"), []byte("*\n"), 0o644)); err != nil {
		return err
	}
	if err := d.checkFolders(ctx, nodes); err != nil {
		return err
	}
	if err := d.makeRoot(ctx); err != nil {
		return err
	}
	return d.makeFolders(nodes)
}

// removeLeftovers deletes the temporary files of interrupted runs, which can contain secrets.
func (d *startDir) removeLeftovers() (err error) {
	for _, folder := range []string{"", "*/", "*/" + dataFolder + "/*/"} {
		for _, path := range d.find(folder + plainfile.TempPrefix + "*") {
			err = errors.Join(err, os.Remove(path))
		}
	}
	return err
}

// checkIntact explains what to do if the node has lost its keyring, or the cluster's only data.
func (d *startDir) checkIntact(serve *run.Serve) error {
	if own := d.in(firstNode, keyringFile); filepath.Clean(serve.Keyring) == own && !exists(own) {
		return fmt.Errorf("the keyring %s is missing, and the data cannot be read without it: copy it from %s, "+
			"another node or a backup. For a new cluster, name another folder", own, d.in(rootFolder, keyringFile))
	}
	if d.established() && !d.grown() && !cli.HasNode(serve.DataDir) && !d.recoveryIsDue() {
		return fmt.Errorf(`the node's data is missing from %s: check that its disk is mounted. If it is lost, and the cluster `+
			`has other nodes, even ones that this folder lacks, see docs/runbooks/disk-lost.md, or run "keyquorum serve --config %s" `+
			`once, which rejoins them. Only if it has none, restore it from a backup (docs/runbooks/restore-single-node.md). `+
			`For a new cluster, name another folder`,
			serve.DataDir, d.in(firstNode, serveSettings))
	}
	return nil
}

// followFolder corrects the absolute paths in all files after the folder was moved or mounted elsewhere.
func (d *startDir) followFolder() error {
	if d.state.Dir == d.Dir {
		return nil
	}
	if err := d.movePaths(d.state.Dir); err != nil {
		return err
	}
	if err := setVariable(d.in(appEnvFile), caVariable, d.in(certs.CACertFile)); err != nil {
		return err
	}
	d.state.Dir = d.Dir
	return d.save(d.state)
}

// movePaths corrects the settings files, which were written for the folder old.
func (d *startDir) movePaths(old string) error {
	for _, path := range slices.Concat(d.find("*/"+serveSettings), d.find("*/"+clientFile)) {
		file, err := readSettingsFile(path)
		if err != nil {
			return err
		}
		folder := filepath.Dir(path)
		before := filepath.Join(old, filepath.Base(folder))
		for _, name := range []string{"data-dir", "keyring", "tls-ca", "tls-cert", "tls-key"} {
			if value := file.get(name); filepath.Dir(value) == before {
				file.set(name, filepath.Join(folder, filepath.Base(value)))
			}
		}
		if err := file.save(); err != nil {
			return err
		}
	}
	return nil
}

// changeAddress updates the certificate and all settings for other hosts or ports. It records the change first, so
// that the next run finishes it, whatever its flags.
func (d *startDir) changeAddress(hosts []string, port int) error {
	d.state.Pending = nil
	before, next := d.state, d.state.with(hosts, port)
	sameHosts := slices.Equal(next.Hosts, before.Hosts)
	if sameHosts && next.Port == before.Port {
		return nil
	}
	settings, err := readSettingsFile(d.in(firstNode, serveSettings))
	if err != nil {
		return err
	}
	d.state.Pending = &startAddress{Hosts: next.Hosts, Port: next.Port}
	if err := d.save(d.state); err != nil {
		return err
	}
	n := next.node()
	if !sameHosts {
		if _, err := d.renewCertificate(firstNode, n.hosts...); err != nil && d.checkHosts(n) != nil {
			return errors.Join(fmt.Errorf("--host: the node needs a new certificate: %w", err), d.save(before))
		}
		for _, setting := range n.network() {
			settings.set(setting[0], setting[1])
		}
	} else {
		n.setPorts(settings)
	}
	if err := settings.save(); err != nil {
		return err
	}
	if _, err := d.updateAddresses(); err != nil {
		return err
	}
	return d.save(next)
}
