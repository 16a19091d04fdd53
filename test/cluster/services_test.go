package cluster_test

import (
	"reflect"
	"testing"

	"github.com/keyquorum/keyquorum/test/cluster"
)

// A service that is nil is silently not served.
func TestANodeImplementsEachService(t *testing.T) {
	in(t, func(t *testing.T) {
		services := cluster.New(t, 1, cluster.Options{}).Leader().Node().Services
		for field, service := range reflect.ValueOf(services).Fields() {
			if service.IsNil() {
				t.Errorf("the package node does not set Services.%s", field.Name)
			}
		}
	})
}
