package console

import (
	"errors"
	"fmt"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
)

// note is a message in a page.
type note struct {
	Level Level
	Text  string
}

// problemOf says why a panel, which needs a role, has no content. It returns nil for no error.
func problemOf(err error, panel string, role identity.Role) *note {
	switch {
	case err == nil:
		return nil
	case isDenied(err):
		text := fmt.Sprintf("%s needs the role %s. Start the console with a credential that has it, "+
			"such as operator/client.yaml.", panel, role)
		if role == identity.Viewer || role == identity.Revoker { // an API token can have them for some users only
			text += " The node says: " + cli.Plain(err).Error()
		}
		return &note{Unknown, text}
	case errors.Is(err, rpcclient.ErrUnimplemented):
		return &note{Unknown, panel + " needs a newer version on the nodes."}
	case errors.Is(err, rpcclient.ErrInvalidArgument):
		return &note{Warning, cli.Plain(err).Error()}
	}
	return &note{Bad, panel + " is not available: " + reasonOf(err)}
}

// reasonOf returns the message of an error with the node's address.
func reasonOf(err error) string {
	if failed, ok := errors.AsType[*rpcclient.Error](err); ok && failed.Node != "" {
		return failed.Message + " (" + failed.Node + ")"
	}
	return cli.Plain(err).Error()
}

func isDenied(err error) bool { return errors.Is(err, rpcclient.ErrPermissionDenied) }

// isRefusal reports whether a node does not accept the credential for a call.
func isRefusal(err error) bool { return isDenied(err) || errors.Is(err, rpcclient.ErrUnauthenticated) }

// isUnanswered reports whether nothing was changed, and another node may answer.
func isUnanswered(err error) bool {
	return cli.IsAny(err, rpcclient.ErrUnavailable, rpcclient.ErrDeadlineExceeded)
}
