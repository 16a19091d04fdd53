//go:build unix

package admin

import (
	"io/fs"
	"os/exec"
	"syscall"
)

// runAsOwner gives a process the user and group of a file, and no access to root's terminal.
func runAsOwner(cmd *exec.Cmd, info fs.FileInfo) {
	owner := info.Sys().(*syscall.Stat_t)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Credential: &syscall.Credential{Uid: owner.Uid, Gid: owner.Gid}}
}
