package client

import "github.com/keyquorum/keyquorum/internal/rpcclient"

//nolint:gochecknoinits // it keeps this out of the exported API
func init() { rpcclient.Of = func(outer any) *rpcclient.Client { return outer.(*Client).nodes } }
