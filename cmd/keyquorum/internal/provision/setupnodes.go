package provision

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"net"
	"net/netip"
	"net/url"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
)

// A node's ports, as offsets from its first one.
const (
	requestPort = iota
	raftPort
	gossipPort
	probePort
)

const defaultPort = 7400

func parseFirstPort(text string) (int, error) {
	const highest = math.MaxUint16 - probePort
	port, err := strconv.Atoi(strings.TrimSpace(text))
	if err != nil || port < 1 || port > highest {
		return 0, fmt.Errorf("%q is not a port from 1 to %d", text, highest)
	}
	return port, nil
}

type setupNode struct {
	name string
	// hosts are where others reach the node. It advertises the first one.
	hosts []string
	// port is the first of its four ports.
	port int
	// local nodes run on this machine, in the folder that setup writes.
	local bool
	// written has the addresses in an existing node's settings, by offset. They override hosts and port.
	written [probePort]string
}

func isLoopbackHost(host string) bool {
	return strings.EqualFold(host, "localhost") || net.ParseIP(host).IsLoopback()
}

// exposed reports whether other machines can reach one of the node's hosts.
func (n setupNode) exposed() bool {
	return slices.ContainsFunc(n.hosts, func(host string) bool { return !isLoopbackHost(host) })
}

func (n setupNode) at(host string, offset int) string {
	return net.JoinHostPort(host, strconv.Itoa(n.port+offset))
}

// network returns the node's settings that depend on its hosts and ports. The listeners come first, by offset.
func (n setupNode) network() [][2]string {
	listen := "0.0.0.0"
	switch ip, _ := netip.ParseAddr(n.hosts[0]); {
	case n.local && !n.exposed():
		listen = n.hosts[0]
	case ip.Is6():
		listen = "::"
	}
	return [][2]string{
		{"listen", n.at(listen, requestPort)},
		{"raft-listen", n.at(listen, raftPort)},
		{"gossip-listen", n.at(listen, gossipPort)},
		{"probe-listen", n.at("127.0.0.1", probePort)},
		{"advertise", n.hosts[0]},
	}
}

// setPorts writes the node's ports to its settings, and keeps the interfaces that the operator has chosen.
func (n setupNode) setPorts(file *settingsFile) {
	for offset, setting := range n.network()[:probePort+1] {
		name, address := setting[0], setting[1]
		if host, _, err := net.SplitHostPort(file.get(name)); err == nil {
			address = n.at(host, offset)
		}
		file.set(name, address)
	}
}

// addresses returns one address of each node, comma-separated.
func addresses(nodes []setupNode, offset int) string {
	var all []string
	for _, n := range nodes {
		all = append(all, cmp.Or(n.written[offset], n.at(n.hosts[0], offset)))
	}
	return strings.Join(all, ",")
}

// nodes returns the nodes that the command line asks for.
func (c *Setup) nodes() (nodes []setupNode) {
	if len(c.Node) == 0 {
		for i, name := range []string{"n1", "n2", "n3"} {
			hosts := []string{"127.0.0.1", "localhost"}
			nodes = append(nodes, setupNode{name: name, hosts: hosts, port: defaultPort + 10*(i+1), local: true})
		}
	}
	for _, given := range c.Node {
		name, hosts, _ := strings.Cut(given, "=")
		node := setupNode{name: name, port: defaultPort}
		for host := range strings.SplitSeq(hosts, ",") {
			node.hosts = append(node.hosts, cli.BareHost(strings.TrimSpace(host)))
		}
		nodes = append(nodes, node)
	}
	return nodes
}

// existingNodes returns the nodes whose folders have readable settings with a host.
func (c *Setup) existingNodes() (nodes []setupNode) {
	for _, path := range c.find("*/" + serveSettings) {
		name, badName := url.PathUnescape(filepath.Base(filepath.Dir(path)))
		file, err := readSettingsFile(path)
		if err != nil || badName != nil {
			continue
		}
		listen, _, _ := net.SplitHostPort(file.get("listen"))
		n := setupNode{name: name, hosts: []string{cmp.Or(file.get("advertise"), listen)}, port: defaultPort}
		for offset, setting := range []string{"listen", "raft-listen", "gossip-listen"} {
			if _, port, err := net.SplitHostPort(file.get(setting)); err == nil {
				n.written[offset] = net.JoinHostPort(n.hosts[0], port)
			}
		}
		if n.hosts[0] != "" {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// plannedNodes is like nodes, but takes into account what the folder already has.
func (c *Setup) plannedNodes() ([]setupNode, error) {
	nodes, existing := c.nodes(), c.existingNodes()
	state, err := readStartState(c.in(startFile))
	started := err == nil
	if !started && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	// Adding a client does not grow the cluster, and other machines could not reach the default nodes.
	if started && len(c.Node) == 0 && (len(c.Client) > 0 || state.node().exposed()) {
		if !exists(c.in(firstNode, serveSettings)) {
			existing = append(existing, state.node())
		}
		return existing, nil
	}
	if started && slices.ContainsFunc(nodes, setupNode.exposed) && isLoopbackHost(state.Hosts[0]) {
		return nil, fmt.Errorf(`other machines cannot reach %s at %s: add the nodes with `+
			`"keyquorum grow %[3]s --node %[1]s=HOST --node ...", or first restart it with "keyquorum start %[3]s --host HOST"`, firstNode, state.Hosts[0], c.Dir)
	}
	for i, n := range nodes {
		if started && (n.name == firstNode || !n.local) { // other machines use the same ports
			nodes[i].port, nodes[i].local = state.Port, n.name == firstNode
		}
		if at := slices.IndexFunc(existing, func(e setupNode) bool { return e.name == n.name }); at >= 0 {
			nodes[i].written = existing[at].written
		}
	}
	return nodes, nil
}
