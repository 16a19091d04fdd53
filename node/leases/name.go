package leases

import (
	"strings"

	"github.com/keyquorum/keyquorum/fsm"
)

// withName adds an API token's name to its id, for operators. A certificate is identified by its name already.
func (b *Book) withName(credential string) string {
	if id, ok := strings.CutPrefix(credential, fsm.APITokenActor("")); ok {
		if t, _ := b.cfg.State().View().APIToken(id); t.Name != "" {
			return credential + " (" + t.Name + ")"
		}
	}
	return credential
}
