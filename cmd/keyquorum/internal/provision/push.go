package provision

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/admin"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/plainfile"
)

// Push brings the machines of a cluster in line with its folder.
type Push struct {
	Dir     string   `arg:"" nonempty:"" help:"The cluster's folder, from setup or start."`
	Names   []string `arg:"" optional:"" name:"name" help:"The nodes. Default: all of them, and the gateways."`
	Start   bool     `percall:"" help:"Enable and start each node's service. A node that runs is left running."`
	Empty   bool     `percall:"" help:"Move each node's data aside, so that it starts empty. The node must be stopped. Nothing is deleted."`
	Gateway []string `percall:"" placeholder:"HOST" help:"A machine that has the packaged gateway and no node. It is remembered in the file DIR/gateways."`
	Remote

	cli.Format
}

// Remote has the flag of the commands that reach other machines. A settings file cannot set it, because root reads
// settings files that a service can write.
type Remote struct {
	SSH string `name:"ssh" percall:"" placeholder:"COMMAND" help:"The program that runs a command on another machine, with its options, separated by spaces. Default: ssh."`
}

func (c *Push) Check() (faults []string) {
	for _, host := range c.Gateway {
		if err := certs.CheckHost(host); err != nil {
			faults = append(faults, "--gateway: "+err.Error())
		}
	}
	return faults
}

func (c *Push) Run(ctx context.Context, s *cli.Session) error {
	results, err := c.deliver(ctx, s)
	if s.JSON {
		return cmp.Or(cli.List(s, results, nil, nil), err)
	}
	if err == nil && c.Start {
		s.Out.Printf("Next: \"%s status\". If all nodes are new or empty, they wait for \"%[1]s init\".\n", cli.Program)
	}
	return err
}

// delivery is the result for one node or gateway.
type delivery struct {
	Name   string `json:"name"`
	Host   string `json:"host,omitempty"`
	Result string `json:"result,omitempty"`
	Error  string `json:"error,omitempty"`
}

// deliver does the work of Run for other commands. Unless the answer is JSON, it prints each result at once.
func (c *Push) deliver(ctx context.Context, s *cli.Session) (results []delivery, err error) {
	folder := &Setup{}
	if folder.Dir, err = filepath.Abs(c.Dir); err != nil {
		return nil, err
	}
	if c.Empty {
		folder.returning = c.Names
	}
	names, err := c.selected(folder)
	if err != nil {
		return nil, err
	}
	forGateways, err := gatewayFiles(folder)
	if err != nil {
		return nil, err
	}
	gateways, err := c.gatewayHosts(folder)
	if err != nil {
		return nil, err
	}
	if !admin.UpdateKeyringCopies(ctx, s, folder.in(rootFolder, keyringFile)).Succeeded() {
		return nil, errors.New("nothing was sent, because the keyrings in the folder differ: see the warning above")
	}
	updated, err := folder.followNodes(string(forGateways[gatewayAddr]))
	if err != nil {
		s.Warnf("the addresses in the folder may be out of date: %v", err)
	} else if len(updated) > 0 && !s.JSON {
		s.Out.Printf("The nodes have changed. Update the copies of %s, and restart their users.\n", cli.Both(updated))
	}
	return c.sendAll(ctx, s, folder, names, gateways, forGateways)
}

// sendAll serves the nodes, the gateways' hosts and this machine. It goes on after a failure.
func (c *Push) sendAll(ctx context.Context, s *cli.Session, folder *Setup, names, gateways []string, forGateways bundle) (results []delivery, err error) {
	var failed []string
	report := func(name, host, result string, err error) {
		d := delivery{Name: name, Host: host, Result: result}
		if err != nil {
			d.Error, failed = err.Error(), append(failed, d.label())
		}
		if results = append(results, d); !s.JSON {
			d.print(s.Out)
		}
	}
	for _, name := range names {
		if folder.removed(name) {
			report(name, "", "skipped, as it was removed from the cluster", nil)
			continue
		}
		host, result, err := c.pushNode(ctx, folder, name, forGateways)
		if err == nil && c.Empty && exists(folder.removedMark(name)) {
			err = plainfile.Remove(folder.removedMark(name))
		}
		report(name, host, result, err)
	}
	for _, host := range gateways {
		result, err := c.send(ctx, host, forGateways)
		report("gateway", host, result, err)
	}
	if result, err := updateGateway(ctx, forGateways, false); result != "" || err != nil {
		report("this machine", "", result, err)
	}
	if len(failed) > 0 {
		return results, fmt.Errorf("%s failed: correct the cause, and run this again; \"%s push\" can name single nodes", cli.Both(failed), cli.Program)
	}
	return results, nil
}

func (d delivery) label() string {
	if d.Host == "" {
		return cli.Clean(d.Name)
	}
	return cli.Clean(d.Name) + " at " + d.Host
}

func (d delivery) print(out *cli.Printer) {
	text := d.Result
	if d.Error != "" {
		text += "\nfailed: " + d.Error
	}
	before := d.label() + ":"
	for line := range strings.SplitSeq(strings.TrimSpace(text), "\n") {
		out.Printf("%s %s\n", before, strings.TrimSpace(line))
		before = " "
	}
}

// selected returns the names of the nodes to push.
func (c *Push) selected(folder *Setup) (names []string, err error) {
	for _, path := range folder.find("*/" + serveSettings) {
		if name, err := url.PathUnescape(filepath.Base(filepath.Dir(path))); err == nil && name != rootFolder {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return nil, fmt.Errorf("%s has no node's folder that this user can read: name the folder of setup or start, as root or as its owner", folder.Dir)
	}
	for _, name := range c.Names {
		if !slices.Contains(names, name) {
			return nil, cli.Usagef("NAME: %s has no node %q, only %q", folder.Dir, name, names)
		}
		if folder.removed(name) {
			return nil, fmt.Errorf(`%s was removed from the cluster, and gets no keys: to add it again, stop it, and run `+
				`"%s push %s %[1]s --empty --start". If it has joined again already, delete %[4]s`, name, cli.Program, folder.Dir, folder.removedMark(name))
		}
	}
	return slices.DeleteFunc(names, func(name string) bool { return len(c.Names) > 0 && !slices.Contains(c.Names, name) }), nil
}

// nodeFiles are the files of a node, in the order in which they are installed. The unit starts only with the last one.
var nodeFiles = []string{keyringFile, certs.CACertFile, leafKey, leafCert, serveSettings}

// readNodeFiles returns the files in a node's folder. The keyring is missing if a secret manager has it.
func readNodeFiles(dir string) (bundle, error) {
	files := bundle{}
	for _, name := range nodeFiles {
		var check func(string, fs.FileInfo) error
		if name == keyringFile || name == leafKey {
			check = plainfile.PrivateToGroup
		}
		text, err := plainfile.Read(filepath.Join(dir, name), cli.MaxInput, check)
		if err == nil {
			files[name] = text
		} else if name != keyringFile || !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}
	return files, nil
}

func (c *Push) pushNode(ctx context.Context, folder *Setup, name string, forGateways bundle) (host, result string, err error) {
	settings, err := readSettingsFile(filepath.Join(folder.folder(name), serveSettings))
	if err != nil {
		return "", "", err
	}
	if !strings.HasPrefix(settings.get("tls-key"), nodeConfig+"/") {
		result, err = c.pushLocal(ctx, folder, name, settings)
		return "", result, err
	}
	host = cli.BareHost(settings.get("advertise"))
	if err := certs.CheckHost(host); err != nil {
		return "", "", fmt.Errorf("%s: advertise: %w", settings.path, err)
	}
	files, err := readNodeFiles(folder.folder(name))
	if err != nil {
		return host, "", err
	}
	files[gatewayAddr], files[gatewayCA] = forGateways[gatewayAddr], forGateways[gatewayCA]
	var flags []string
	if c.Start {
		flags = append(flags, "--start")
	}
	if c.Empty {
		flags = append(flags, "--empty")
	}
	result, err = c.send(ctx, host, files, flags...)
	return host, result, err
}

// pushLocal is for a node that runs from the cluster's folder, and so has its files.
func (c *Push) pushLocal(ctx context.Context, folder *Setup, name string, settings *settingsFile) (string, error) {
	done := steps{"runs from this folder"}
	ofStart := name == firstNode && exists(folder.in(startFile))
	if c.Empty {
		data := settings.get("data-dir")
		if filepath.Dir(data) == filepath.Dir(settings.get("tls-key")) { // also if the folder has moved since
			data = filepath.Join(folder.folder(name), filepath.Base(data))
		}
		if err := done.empty(data, folder.Dir); err != nil {
			return "", err
		}
	}
	var err error
	switch {
	case ofStart && isSingleUnitFolder(folder.Dir) && (c.Start || isRoot()):
		err = done.reloadOrStart(ctx, singleUnit, c.Start)
	case ofStart && c.Start:
		done.add("unless it runs, start it: %s start %s", cli.Invoked(), folder.Dir)
	case c.Start:
		done.add("unless it runs, start it: %s serve --config %s", cli.Invoked(), settings.path)
	}
	return done.String(), err
}

// asRoot runs its arguments as root. Every login shell passes it on unchanged.
const asRoot = `sh -c '[ "$(id -u)" = 0 ] || set -- sudo -n "$@"; exec "$@"' sh `

// send runs install on a machine, and returns what that prints. The host must have passed certs.CheckHost, so that it
// cannot be an option. Nothing else from the folder is on the command line.
func (c *Push) send(ctx context.Context, host string, files bundle, flags ...string) (string, error) {
	input, err := json.Marshal(files)
	if err != nil {
		return "", err
	}
	var out, errs bytes.Buffer
	ssh := strings.Fields(cmp.Or(strings.TrimSpace(c.SSH), "ssh"))
	install := asRoot + strings.Join(append([]string{cli.Program, "install"}, flags...), " ")
	cmd := exec.CommandContext(ctx, ssh[0], append(ssh[1:], host, install)...) //nolint:gosec // the operator names the program
	cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.WaitDelay = bytes.NewReader(input), &out, &errs, time.Second
	err = cmd.Run()
	if err == nil || errors.Is(err, exec.ErrWaitDelay) { // a shared connection of ssh can outlive the command
		return strings.TrimSpace(out.String()), nil
	}
	reason := cmp.Or(strings.TrimSpace(errs.String()), err.Error())
	if cmd.ProcessState.ExitCode() != 1 { // it is not install that has refused
		reason += fmt.Sprintf("\ncheck that \"%s %s %s version\" works and shows this version: see docs/operating/push.md", ssh[0], host, cli.Program)
	}
	return strings.TrimSpace(out.String()), errors.New(reason)
}
