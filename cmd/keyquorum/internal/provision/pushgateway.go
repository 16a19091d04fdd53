package provision

import (
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/plainfile"
)

const (
	// gatewayConfig and gatewaySettings are the packaged gateway's folder and file.
	gatewayConfig, gatewaySettings = "/etc/keyquorum-gateway", "gateway.yaml"
	// gatewaysFile is in the cluster's folder, and has a host on each line.
	gatewaysFile = "gateways"
	// gatewayAddr and gatewayCA are what a bundle has for a gateway.
	gatewayAddr, gatewayCA = "gateway.addr", "gateway.crt"
)

// gatewayFiles returns all nodes' addresses, and the CAs that the operator trusts.
func gatewayFiles(folder *Setup) (bundle, error) {
	ca, err := plainfile.Read(folder.in(operatorFolder, certs.CACertFile), cli.MaxInput, nil)
	if errors.Is(err, fs.ErrNotExist) {
		ca, err = plainfile.Read(folder.in(rootFolder, certs.CACertFile), cli.MaxInput, nil)
	}
	if err != nil {
		return nil, err
	}
	nodes := folder.currentNodes()
	if len(folder.existingNodes()) < len(folder.find("*/"+serveSettings)) { // push reports that node, and gateways must not forget it
		nodes = nil
	}
	return bundle{gatewayAddr: []byte(addresses(nodes, requestPort)), gatewayCA: ca}, nil
}

// gatewayHosts remembers the hosts of --gateway, and returns the hosts to update.
func (c *Push) gatewayHosts(folder *Setup) ([]string, error) {
	path := folder.in(gatewaysFile)
	text, err := plainfile.Read(path, cli.MaxInput, nil)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	hosts := slices.Compact(slices.Sorted(slices.Values(append(strings.Fields(string(text)), c.Gateway...))))
	for _, host := range hosts {
		if err := certs.CheckHost(host); err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
	}
	if len(c.Gateway) > 0 {
		if !slices.ContainsFunc(folder.existingNodes(), setupNode.exposed) {
			return nil, errors.New("--gateway: other machines cannot reach the nodes at loopback: give them hosts first, see docs/operating/growing.md")
		}
		if err := plainfile.Replace(path, []byte(strings.Join(hosts, "\n")+"\n")); err != nil {
			return nil, err
		}
	}
	if len(c.Names) > 0 {
		return c.Gateway, nil
	}
	return hosts, nil
}

// updateGateway gives this machine's packaged gateway the addresses and CAs, if it trusts one of these CAs already. If
// the operator has named the machine, a gateway that has no CA yet gets them too, and any other is an error.
func updateGateway(ctx context.Context, files bundle, named bool) (string, error) {
	caPath := packaged(gatewayConfig, certs.CACertFile)
	trusted, err := plainfile.Read(caPath, cli.MaxInput, nil)
	switch isNew := errors.Is(err, fs.ErrNotExist); {
	case err == nil && shareCA(trusted, files[gatewayCA]), named && isNew:
	case !named:
		return "", nil
	case err != nil:
		return "", err
	default:
		return "", fmt.Errorf("%s is of another cluster: delete it if the gateway is to use this one, or remove the host from the file %s in the cluster's folder", caPath, gatewaysFile)
	}
	addr := strings.Split(string(files[gatewayAddr]), ",")
	if _, err := certs.ParseCertificates(files[gatewayCA]); err != nil || slices.ContainsFunc(addr, isNoAddress) {
		return "", fmt.Errorf("the gateway was not updated: correct %s/%s, and the addresses in each %s", operatorFolder, certs.CACertFile, serveSettings)
	}
	settings, err := readSettingsFile(packaged(gatewayConfig, gatewaySettings))
	if err != nil {
		return "", err
	}
	done := steps{"the gateway is up to date"}
	if trusted == nil {
		err = plainfile.WriteNew(caPath, files[gatewayCA], 0o644)
	} else if !bytes.Equal(trusted, files[gatewayCA]) {
		err = plainfile.Replace(caPath, files[gatewayCA])
	}
	if err == nil && !slices.Equal(slices.Sorted(slices.Values(addr)), slices.Sorted(slices.Values(settings.list("addr")))) { // the order is the operator's
		settings.set("addr", string(files[gatewayAddr]))
		err, done = settings.save(), steps{"the gateway now uses " + strings.Join(addr, ", ")}
	}
	if errors.Is(err, os.ErrPermission) {
		return "", fmt.Errorf("the gateway was not updated: %w: run this as root", err)
	} else if err == nil && isRoot() {
		err = done.reloadOrStart(ctx, gatewayUnit, false)
	}
	return done.String(), err
}

func isNoAddress(address string) bool {
	host, port, err := net.SplitHostPort(address)
	_, badPort := strconv.ParseUint(port, 10, 16)
	return errors.Join(err, badPort, certs.CheckHost(host)) != nil
}

func shareCA(one, other []byte) bool {
	a, _ := certs.ParseCertificates(one) // a damaged file has none
	b, _ := certs.ParseCertificates(other)
	return slices.ContainsFunc(a, func(ca *x509.Certificate) bool { return slices.ContainsFunc(b, ca.Equal) })
}

// list returns the items of a setting, which is a sequence or has commas.
func (f *settingsFile) list(name string) (items []string) {
	if v := f.value(name); v != nil {
		for _, item := range v.Content {
			items = append(items, item.Value)
		}
	}
	return append(items, strings.Fields(strings.ReplaceAll(f.get(name), ",", " "))...)
}
