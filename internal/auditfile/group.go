package auditfile

import (
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"strconv"
)

// protectDir closes the directory to all but its owner and Options.Group.
func (s *Store) protectDir() (err error) {
	if s.o.Group == "" {
		return os.Chmod(s.dir, 0o700) //nolint:gosec // a directory needs the execute bit
	}
	if s.gid, err = GroupID(s.o.Group); err != nil {
		return err
	}
	return s.share(s.dir, 0o750)
}

// GroupID returns the id of the group with a name or number.
func GroupID(name string) (int, error) {
	id := name
	if group, err := user.LookupGroup(name); err == nil {
		id = group.Gid
	}
	gid, err := strconv.ParseUint(id, 10, 31)
	if err != nil {
		return 0, fmt.Errorf("audit-group: /etc/group has no group %q: create it, or give its number", name)
	}
	return int(gid), nil
}

// share gives a file to Options.Group, if there is one.
func (s *Store) share(path string, mode fs.FileMode) error {
	if s.o.Group == "" {
		return nil
	}
	if err := os.Lchown(path, -1, s.gid); err != nil {
		return fmt.Errorf("audit-group: %w: add the node's user to the group %s, and restart the node", err, s.o.Group)
	}
	return os.Chmod(path, mode)
}
