//go:build !unix

package plainfile

import (
	"io/fs"
	"os"
)

// These flags do not exist here.
const nonBlock, noFollow = 0, 0

// Owner returns false: Go does not know the owners of files here.
func Owner(fs.FileInfo) (uid int, ok bool) { return 0, false }

func group(fs.FileInfo) int { return -1 }

func ownGroup(fs.FileInfo) bool { return false }

func giveTo(*os.File, fs.FileInfo) error { return nil }

// CheckWritable returns nil: only writing would tell here.
func CheckWritable(string) error { return nil }
