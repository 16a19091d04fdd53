package main

import (
	"fmt"
	"regexp"
	"strings"
	"time"
)

var (
	// safeVersion matches what can be part of a file's name, an image's tag and a package's version.
	safeVersion = regexp.MustCompile(`^[0-9A-Za-z]+([.-][0-9A-Za-z]+)*$`)
	// taggedVersion has three groups: the release, a pre-release, and what `git describe` adds after a tag.
	taggedVersion = regexp.MustCompile(`^(\d+\.\d+\.\d+)(-.+?)??((?:-\d+-g[0-9a-f]+)?(?:-dirty)?)$`)
)

func parseVersion(text string) (string, error) {
	version := strings.TrimPrefix(text, "v")
	if !safeVersion.MatchString(version) {
		return "", fmt.Errorf("VERSION is %q: use letters and digits, separated by . or -, such as v1.2.3-rc.1", text)
	}
	return version, nil
}

// packageVersion returns a version that dpkg and rpm sort in the order of the history: untagged commits by their time,
// then pre-releases, the release, and the commits after it.
func packageVersion(version string, committed time.Time) string {
	parts := taggedVersion.FindStringSubmatch(version)
	if parts == nil {
		parts = []string{"", "0.0.0", "", committed.Format("-20060102150405-") + version}
	}
	joined := parts[1] + strings.Replace(parts[2], "-", "~", 1) + strings.Replace(parts[3], "-", "+", 1)
	return strings.ReplaceAll(joined, "-", ".")
}
