//go:build !unix

package run

func fileLimit() (files uint64, known bool) { return 0, false }
