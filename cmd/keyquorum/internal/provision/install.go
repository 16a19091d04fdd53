package provision

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/admin"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/run"
	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/plainfile"
	"github.com/keyquorum/keyquorum/internal/seal"
)

// Install puts a node's files in place on its machine. It is the other end of Push.
type Install struct {
	Folder string `arg:"" optional:"" help:"A copy of the node's folder, such as cluster/n2. Default: what \"keyquorum push\" sends to standard input."`
	Start  bool   `percall:"" help:"Enable and start the service. A node that runs is left running."`
	Empty  bool   `percall:"" help:"Move the node's data aside, so that it starts empty. The node must be stopped. Nothing is deleted."`

	cli.Format
}

// bundle has the files that push sends to one machine, by name. It travels as JSON.
type bundle map[string][]byte

// pushedSettings is a copy of the settings that were last installed. If the node's differ, the operator has edited them.
const pushedSettings = ".pushed-" + serveSettings

func (c *Install) Run(ctx context.Context, s *cli.Session) error {
	files, err := c.read(s.Stdin)
	if err != nil {
		return err
	}
	var done steps
	onlyGateway := len(files) == 2 && files[gatewayAddr] != nil && files[gatewayCA] != nil
	if !onlyGateway {
		err = c.installNode(ctx, s, files, &done)
	}
	if err == nil && files[gatewayCA] != nil {
		var result string
		if result, err = updateGateway(ctx, files, onlyGateway); result != "" {
			done.add("%s", result)
		}
	}
	if len(done) > 0 { // also what was done before an error
		err = cmp.Or(s.Answer(map[string]steps{"done": done}, nil, func(out *cli.Printer) { out.Printf("%s\n", done) }), err)
	}
	return err
}

func (c *Install) read(stdin io.Reader) (bundle, error) {
	if c.Folder != "" {
		return readNodeFiles(c.Folder)
	}
	if f, ok := stdin.(*os.File); ok {
		if info, err := f.Stat(); err == nil && info.Mode()&fs.ModeCharDevice != 0 {
			return nil, cli.Usagef(`name a node's folder, or run "keyquorum push" where the cluster's folder is`)
		}
	}
	var files bundle
	if json.NewDecoder(io.LimitReader(stdin, 16*cli.MaxInput)).Decode(&files) != nil { // the error could quote a key
		return nil, errors.New(`the input is incomplete, or not from "keyquorum push": push again, or name a node's folder`)
	}
	for name := range files {
		if name != gatewayAddr && name != gatewayCA && !slices.Contains(nodeFiles, name) {
			return nil, fmt.Errorf("the input has the unknown file %.100q: upgrade this machine to the version that pushes", name)
		}
	}
	return files, nil
}

func (c *Install) installNode(ctx context.Context, s *cli.Session, files bundle, done *steps) error {
	if err := checkMachine(files); err != nil {
		return err
	}
	old, err := readInstalled()
	if err != nil {
		return err
	}
	sent := files[serveSettings]
	edited := old[serveSettings] != nil && !bytes.Equal(old[serveSettings], sent) && !bytes.Equal(old[serveSettings], old[pushedSettings])
	if edited {
		files[serveSettings] = old[serveSettings]
	}
	serve, keepAs, err := c.check(ctx, s, files, old)
	if err == nil && !c.Empty { // a recovery may have only an old archive
		err = checkNotOlder(files[leafCert], old[leafCert], serve.Name)
	}
	if err != nil {
		return fmt.Errorf("nothing was changed: %w", err)
	}
	if c.Empty {
		if unitIsActive(ctx, memberUnit) {
			return fmt.Errorf(`nothing was changed: --empty: the node runs: stop it first, with "systemctl stop %s"`, memberUnit)
		}
		if err := done.empty(packaged(serve.DataDir), packaged(nodeConfig)); err != nil {
			return err
		}
	}
	if keepAs != "" {
		if err := plainfile.Replace(packaged(nodeConfig, keepAs), old[keyringFile]); err != nil {
			return err
		}
		done.add("the old keyring has a master key that the new one lacks, and is kept as %s", packaged(nodeConfig, keepAs))
	}
	if err := writeNodeFiles(files, old, done); err != nil {
		return err
	}
	if edited {
		done.add("kept %s, which differs from the folder's: to take that one, delete it and push again", packaged(nodeConfig, serveSettings))
	} else if err := plainfile.Replace(packaged(nodeConfig, pushedSettings), sent); err != nil {
		return err
	}
	if !bytes.Equal(files[serveSettings], old[serveSettings]) && unitIsActive(ctx, memberUnit) {
		done.add(`the new settings need "systemctl restart %s"`, memberUnit)
	}
	return done.reloadOrStart(ctx, memberUnit, c.Start)
}

// readInstalled returns the files that this machine has.
func readInstalled() (bundle, error) {
	old := bundle{}
	for _, name := range append([]string{pushedSettings}, nodeFiles...) {
		text, err := plainfile.Read(packaged(nodeConfig, name), cli.MaxInput, nil)
		if err == nil {
			old[name] = text
		} else if !errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("%w: move that file away, and run this again", err)
		}
	}
	return old, nil
}

func checkMachine(files bundle) error {
	for _, name := range nodeFiles {
		if files[name] == nil && name != keyringFile {
			return fmt.Errorf(`the input has no %s: name a node's folder, or use "keyquorum push"`, name)
		}
	}
	switch _, err := os.ReadDir(packaged(nodeConfig)); {
	case err != nil:
		return fmt.Errorf("%w: install the package on this machine, and run this as root", err)
	case exists(packaged(nodeData, startFile)):
		return fmt.Errorf("this machine has the node of %s in %s: give each node a machine of its own", singleUnit, packaged(nodeData))
	}
	info, err := os.Stat(packaged(nodeConfig))
	if err != nil {
		return err
	}
	// The files get the owner of their folder. A package manager keeps the owner of a folder that exists already.
	owner, _ := plainfile.Owner(info)
	if service, err := user.Lookup(serviceUser); err == nil && service.Uid != strconv.Itoa(owner) {
		return fmt.Errorf(`nothing was changed: %s does not belong to the user %s, who could not read the new files: run "chown %[2]s: %[1]s"`,
			packaged(nodeConfig), serviceUser)
	}
	return nil
}

// writeNodeFiles also writes the unchanged files, which corrects their owners and modes.
func writeNodeFiles(files, old bundle, done *steps) error {
	var changed []string
	for _, name := range nodeFiles {
		if files[name] == nil {
			continue
		}
		if err := plainfile.Write(packaged(nodeConfig, name), func(w io.Writer) error { _, err := w.Write(files[name]); return err }); err != nil {
			return err
		}
		if !bytes.Equal(files[name], old[name]) {
			changed = append(changed, name)
		}
	}
	if len(changed) == 0 {
		done.add("its files are up to date")
	} else {
		done.add("installed %s", strings.Join(changed, ", "))
	}
	return nil
}

// check returns the node's settings, or why it would not start with the files. It takes the keyring out of files if the
// node gets that elsewhere. keepAs is a name under which the old keyring must be kept.
func (c *Install) check(ctx context.Context, s *cli.Session, files, old bundle) (serve *run.Serve, keepAs string, err error) {
	stage, err := os.MkdirTemp(filepath.Dir(packaged(nodeConfig)), plainfile.TempPrefix) // where the service cannot change them
	if err != nil {
		return nil, "", fmt.Errorf("%w: run this as root", err)
	}
	defer func() {
		if err != nil {
			err = errors.New(strings.ReplaceAll(err.Error(), stage+string(filepath.Separator), ""))
		}
		err = errors.Join(err, os.RemoveAll(stage))
	}()
	for _, name := range nodeFiles {
		if err := errors.Join(os.WriteFile(filepath.Join(stage, name), files[name], 0o600), os.WriteFile(filepath.Join(stage, "old-"+name), old[name], 0o600)); err != nil {
			return nil, "", err
		}
	}
	if serve, err = checkStart(s, stage); err != nil {
		return nil, "", err
	}
	if before, err := readSettingsFile(filepath.Join(stage, "old-"+serveSettings)); err == nil && cmp.Or(before.get("name"), serve.Name) != serve.Name {
		return nil, "", fmt.Errorf("this machine has the node %q, not %q: check the host, or move the files in %s away", before.get("name"), serve.Name, packaged(nodeConfig))
	}
	if strings.TrimPrefix(serve.Keyring, "file:") == nodeConfig+"/"+keyringFile {
		keepAs, err = c.checkKeyring(ctx, stage)
		return serve, keepAs, err
	}
	delete(files, keyringFile)
	if old[certs.CACertFile] != nil && !shareCA(old[certs.CACertFile], files[certs.CACertFile]) {
		return nil, "", errOtherCluster(certs.CACertFile)
	}
	return serve, "", nil
}

// checkStart checks the settings and certificates in a folder as a start does.
func checkStart(s *cli.Session, dir string) (*run.Serve, error) {
	command, err := s.ParseAnother(admin.NoEnv, "serve", "--config", filepath.Join(dir, serveSettings))
	if err != nil {
		return nil, err
	}
	serve := command.(*run.Serve)
	if serve.TLSKey != nodeConfig+"/"+leafKey {
		return nil, fmt.Errorf(`%s: tls-key is not %s/%s: the files must be those of a node that "keyquorum setup --node" or "keyquorum grow" has created for another machine`,
			serveSettings, nodeConfig, leafKey)
	}
	source, err := certs.Open(certs.Files{Certificate: filepath.Join(dir, leafCert), Key: filepath.Join(dir, leafKey), CA: filepath.Join(dir, certs.CACertFile)}, certs.Options{})
	if err != nil {
		return nil, err
	}
	listen, _, _ := net.SplitHostPort(serve.Listen)
	return serve, source.CheckNode(serve.Name, cli.BareHost(cmp.Or(serve.Advertise, listen)))
}

// checkNotOlder keeps an outdated folder from undoing a renewal, or a change of the CA.
func checkNotOlder(sent, installed []byte, name string) error {
	next, _ := certs.ParseCertificates(sent)
	before, _ := certs.ParseCertificates(installed) // one that is missing or damaged is replaced
	if len(next) == 0 || len(before) == 0 || !next[0].NotBefore.Before(before[0].NotBefore) {
		return nil
	}
	return fmt.Errorf("%s is newer than the folder's certificate: copy it, %s and %s to the folder of %s in the cluster's folder. "+
		"Or move it away, to go back to the older one", packaged(nodeConfig, leafCert), leafKey, certs.CACertFile, name)
}

func errOtherCluster(file string) error {
	return fmt.Errorf("%s belongs to another cluster: check the host, or move that file away", packaged(nodeConfig, file))
}

// checkKeyring refuses a keyring that is older than the installed one. A rotation never drops the newest master key.
func (c *Install) checkKeyring(ctx context.Context, stage string) (keepAs string, err error) {
	next, err := seal.File(filepath.Join(stage, keyringFile)).Load(ctx)
	if err != nil {
		return "", err
	}
	installed, _ := seal.File(filepath.Join(stage, "old-"+keyringFile)).Load(ctx) // one that is missing or damaged is replaced
	if installed == nil {
		return "", nil
	}
	if _, err := installed.Compare(next, func(uint32) bool { return false }); err != nil {
		return "", errOtherCluster(keyringFile)
	}
	switch newest := installed.IDs()[len(installed.IDs())-1]; {
	case next.Has(newest):
		return "", nil
	case c.Empty:
		return fmt.Sprintf("%s.%d", keyringFile, newest), nil
	default:
		return "", fmt.Errorf(`the new keyring lacks master key %d, the newest in %s. If "keyquorum keyring" shows that key as retired, or not at all, `+
			`move that file away and push again. Otherwise the cluster's folder is out of date: copy that file to its root/keyring`, newest, packaged(nodeConfig, keyringFile))
	}
}
