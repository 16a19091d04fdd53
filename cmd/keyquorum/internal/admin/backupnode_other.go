//go:build !unix

package admin

import (
	"io/fs"
	"os/exec"
)

// runAsOwner is not reached where files have no owner.
func runAsOwner(*exec.Cmd, fs.FileInfo) {}
