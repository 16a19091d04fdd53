// Command checkout builds releases for the Makefile, and prints the folder of each. An argument is a version, or "all".
// Without one, it builds the latest release.
package main

import (
	"fmt"
	"os"
	"slices"

	"github.com/keyquorum/keyquorum/test/internal/released"
)

func main() {
	for _, version := range versions(os.Args[1:]) {
		c, err := released.Build(version)
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		fmt.Println(c.Dir)
	}
}

func versions(args []string) (all []string) {
	if len(args) == 0 {
		return []string{released.Latest()}
	}
	if !slices.Contains(args, "all") {
		return args
	}
	for _, r := range released.All {
		all = append(all, r.Version)
	}
	return all
}
