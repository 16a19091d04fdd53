package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/seal"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// MasterKeys shows the master keys, and the next step of a rotation.
type MasterKeys struct {
	Keyring string `arg:"" optional:"" help:"A keyring file, to see which of the master keys it has."`
	Wait    bool   `percall:"" help:"First wait, and show the progress, until all signing keys are encrypted with the newest master key of that file."`

	cli.Cluster
}

func (c *MasterKeys) Check() []string {
	if c.Wait && c.Keyring == "" { // the nodes may not have loaded the new key yet, so the cluster cannot tell
		return []string{"--wait: name the keyring that has the new master key, such as cluster/root/keyring"}
	}
	return nil
}

func (c *MasterKeys) Run(ctx context.Context, s *cli.Session) (err error) {
	var ring *seal.Keyring
	if c.Keyring != "" {
		if ring, err = cli.LoadKeyring(ctx, "KEYRING", c.Keyring); err != nil {
			return err
		}
	}
	if c.Wait {
		if _, err := awaitRotation(ctx, s, c.Client, newestOf(ring)); err != nil {
			return err
		}
	}
	res, err := c.Client.KeyringStatus(ctx)
	return s.Answer(res, err, func(out *cli.Printer) { printKeyring(out, res, ring) })
}

// printKeyring shows the cluster's master keys, and those that only ring has, which may be nil.
func printKeyring(out *cli.Printer, status *v1.KeyringStatusResponse, ring *seal.Keyring) {
	keys := status.GetMasterKeys()
	header := []string{"MASTER KEY", "STATE", "KEYS", "HELD BY"}
	if ring != nil {
		header = append(header, "IN FILE")
		for _, id := range ring.IDs() {
			if masterKeyOf(status, id) == nil {
				keys = append(keys, &v1.MasterKey{Id: id})
			}
		}
	}
	var rows [][]string
	for _, k := range keys {
		state := stateName(k.GetState())
		if k.GetState() == 0 {
			state = "new"
		}
		row := []string{strconv.FormatUint(uint64(k.GetId()), 10), state, strconv.FormatUint(k.GetKeys(), 10), holders(status, k)}
		if ring != nil {
			row = append(row, cli.YesNo(ring.Has(k.GetId())))
		}
		rows = append(rows, row)
	}
	out.Table(header, rows)
	if left := status.GetKeysToRewrap(); left > 0 {
		out.Printf("\n%d of %d keys are still to be sealed again, under the primary master key\n", left, status.GetKeys())
	}
	out.Printf("\n")
	out.Paragraph("Next: %s", nextStep(status, ring))
}

// backUpFirst goes with all advice to drop a master key.
const backUpFirst = "Create a backup first, as older backups need the key that you drop."

// withPush goes with advice to copy the keyring.
const withPush = ` "keyquorum push" does that for a cluster's folder.`

// nextStep returns the next step of a rotation of the master key; ring may be nil.
func nextStep(status *v1.KeyringStatusResponse, ring *seal.Keyring) string {
	if ring != nil {
		for _, id := range ring.IDs() {
			if masterKeyOf(status, id) == nil {
				return fmt.Sprintf("no member that answers has master key %d: back up the keyring, and deliver it to each member.%s", id, withPush)
			}
		}
	}
	steps := []v1.MasterKey_State{v1.MasterKey_NEXT, v1.MasterKey_UNUSED, v1.MasterKey_PRIMARY, v1.MasterKey_OLDER, v1.MasterKey_RETIRED}
	keys := slices.SortedStableFunc(slices.Values(status.GetMasterKeys()), func(a, b *v1.MasterKey) int {
		return cmp.Compare(slices.Index(steps, a.GetState()), slices.Index(steps, b.GetState()))
	})
	for _, k := range keys {
		lack, silent := without(status, k)
		id, state := k.GetId(), k.GetState()
		needed := state == v1.MasterKey_NEXT || state == v1.MasterKey_PRIMARY
		inKeyring := ring == nil && len(k.GetHolders()) > 0 || ring != nil && ring.Has(id)
		switch {
		case needed && len(lack) > 0:
			return fmt.Sprintf("copy the keyring that has master key %d to %s.%s", id, cli.Both(lack), withPush)
		case needed && len(silent) > 0:
			return fmt.Sprintf("bring back %s, or remove it with \"keyquorum remove\": it may not have master key %d.", cli.Both(silent), id)
		case state == v1.MasterKey_NEXT:
			return fmt.Sprintf("wait: master key %d becomes the primary one by itself.", id)
		case state == v1.MasterKey_UNUSED:
			return fmt.Sprintf("copy the keyring that has master key %d to %s. If the key was added by mistake, drop it: \"keyquorum keyring drop KEYRING --master-key %d\".",
				id, cli.Both(lack), id)
		case state == v1.MasterKey_OLDER && (k.GetKeys() > 0 || status.GetKeysToRewrap() > 0):
			return "wait until all keys are sealed again."
		case (state == v1.MasterKey_OLDER || state == v1.MasterKey_RETIRED) && inKeyring:
			return fmt.Sprintf("\"keyquorum keyring drop KEYRING --unused\", then \"keyquorum push\" or copy the keyring to each member: nothing is sealed under master key %d any more. %s", id, backUpFirst)
		case state == v1.MasterKey_RETIRED && len(k.GetHolders()) > 0:
			return fmt.Sprintf("copy the keyring, which no longer has master key %d, to each member.%s", id, withPush)
		}
	}
	return "nothing to do. To replace the master key, run \"keyquorum keyring rotate KEYRING\"."
}

func stateName(s v1.MasterKey_State) string { return strings.ToLower(s.String()) }

func masterKeyOf(status *v1.KeyringStatusResponse, id uint32) *v1.MasterKey {
	for _, k := range status.GetMasterKeys() {
		if k.GetId() == id {
			return k
		}
	}
	return nil
}

// without returns the names of the members that do not have a master key, and of those that did not answer.
func without(status *v1.KeyringStatusResponse, key *v1.MasterKey) (lack, silent []string) {
	for _, m := range status.GetMembers() {
		switch {
		case slices.Contains(key.GetHolders(), m.GetNodeId()):
		case m.GetAnswered():
			lack = append(lack, m.GetName())
		default:
			silent = append(silent, m.GetName())
		}
	}
	return lack, silent
}

// holders says how many members have a master key, and which do not.
func holders(status *v1.KeyringStatusResponse, key *v1.MasterKey) string {
	lack, silent := without(status, key)
	text := fmt.Sprintf("%d of %d", len(key.GetHolders()), len(status.GetMembers()))
	if len(lack) > 0 && key.GetState() != v1.MasterKey_RETIRED {
		text += "; not by " + strings.Join(lack, ", ")
	}
	if len(silent) > 0 {
		text += "; no answer from " + strings.Join(silent, ", ")
	}
	return text
}
