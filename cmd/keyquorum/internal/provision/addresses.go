package provision

import (
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/admin"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/plainfile"
)

// This file keeps the lists of addresses in a cluster's folder in line with its nodes.

// addressesFile has the nodes' addresses as push last saw them. Until they change, it keeps the operator's own lists.
const addressesFile = ".addresses"

// grownMark begins the line of unitMark that has the nodes' addresses.
const grownMark = "NODES"

func (c *Setup) removedMark(name string) string { return c.folder(name) + admin.RemovedSuffix }

// removed reports whether a node was removed from the cluster, and is not being added again.
func (c *Setup) removed(name string) bool {
	return exists(c.removedMark(name)) && !slices.Contains(c.returning, name)
}

// currentNodes is existingNodes without the removed ones.
func (c *Setup) currentNodes() []setupNode {
	return slices.DeleteFunc(c.existingNodes(), func(n setupNode) bool { return c.removed(n.name) })
}

// updateAddresses points the clients and the nodes at the current nodes. It returns the clients' files.
func (c *Setup) updateAddresses() (files []string, err error) {
	nodes := c.currentNodes()
	if len(nodes) == 0 {
		return nil, nil
	}
	addr := addresses(nodes, requestPort)
	files = c.find("*/" + clientFile)
	for _, path := range files {
		err = errors.Join(err, updateSettingsFile(path, [2]string{"addr", addr}))
	}
	for _, n := range c.existingNodes() {
		err = errors.Join(err, updateSettingsFile(filepath.Join(c.folder(n.name), serveSettings), [2]string{"join", addresses(nodes, gossipPort)}))
	}
	if len(nodes) > 1 && isSingleUnitFolder(c.Dir) { // as with markMachine, the node works without it
		_ = editFile(unitMark(), func([]byte) ([]byte, error) { return []byte(markText + grownMark + "=" + addr + "\n"), nil })
	}
	if err = errors.Join(err, setVariable(c.in(appEnvFile), addrVariable, requestURLs(nodes))); err == nil {
		err = editFile(c.in(addressesFile), func([]byte) ([]byte, error) { return []byte(addr), nil })
	}
	return append(files, c.find(appEnvFile)...), err
}

// followNodes calls updateAddresses if the nodes' addresses, addr, have changed since the last push.
func (c *Setup) followNodes(addr string) (files []string, err error) {
	if slices.ContainsFunc(strings.Split(addr, ","), isNoAddress) { // push reports that node
		return nil, nil
	}
	before, err := plainfile.Read(c.in(addressesFile), cli.MaxInput, nil)
	if errors.Is(err, fs.ErrNotExist) {
		if len(c.find("*"+admin.RemovedSuffix)) == 0 {
			before = []byte(addr)
		}
		err = plainfile.Replace(c.in(addressesFile), before)
	}
	if err != nil || string(before) == addr {
		return nil, err
	}
	return c.updateAddresses()
}
