// Package docs_test checks the manual: its links, its index, its commands and its code. The checks that only read
// files run at every level. Those that run a page's code against a cluster run at the level full.
package docs_test

import (
	"bytes"
	"fmt"
	"iter"
	"net/url"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

var (
	// link matches the target of an inline link or image, of a link definition, and of an HTML attribute.
	link       = regexp.MustCompile(`\]\(\s*<?([^)\s>]+)>?[^)]*\)|(?m:^[ \t]*\[[^\]]+\]:[ \t]+<?([^\s>]+))|(?:href|src)="([^"]+)"`)
	inlineCode = regexp.MustCompile("`[^`]+`")
	// mention matches the path of a page or an example, as messages and comments write it.
	mention = regexp.MustCompile(`docs/(?:[\w./-]+\.md(?:#[\w-]+)?|examples/[\w./-]*\w)`)
	// signpost matches the pages that only lead from an address of an earlier release to the present one.
	signpost = regexp.MustCompile(`^docs/[A-Z_]+\.md$`)
)

// manual has the repository's pages by their paths.
type manual map[string]testkit.Page

func readManual(t *testing.T) manual {
	t.Helper()
	m := manual{}
	for _, page := range testkit.Pages(t) {
		m[page.Path] = page
	}
	if len(m[index].Headings) == 0 {
		t.Fatalf("%s was not found", index)
	}
	return m
}

// lineAt returns the number of the line that has the byte at an offset.
func lineAt(text string, offset int) int { return strings.Count(text[:offset], "\n") + 1 }

// links returns the line and the target of each of a page's links into the repository. Targets start at the root.
func links(page testkit.Page) iter.Seq2[int, string] {
	prose := inlineCode.ReplaceAllStringFunc(page.Prose, func(code string) string {
		return strings.Repeat("\n", strings.Count(code, "\n")) // brackets in code are no links
	})
	return func(yield func(int, string) bool) {
		for _, at := range link.FindAllStringSubmatchIndex(prose, -1) {
			target := string(link.ExpandString(nil, "$1$2$3", prose, at))
			if u, err := url.Parse(target); err == nil && (u.Scheme != "" || u.Host != "") {
				continue
			}
			if strings.HasPrefix(target, "#") {
				target = path.Base(page.Path) + target
			}
			if !yield(lineAt(prose, at[0]), path.Join(path.Dir(page.Path), target)) {
				return
			}
		}
	}
}

// check returns an error unless a target such as docs/glossary.md#verification exists.
func (m manual) check(target string) error {
	file, anchor, _ := strings.Cut(target, "#")
	page, isPage := m[file]
	if _, err := os.Stat(testkit.Root(file)); err != nil && !isPage {
		return fmt.Errorf("there is no file %s", file)
	}
	if isPage && anchor != "" && !slices.Contains(anchors(page), anchor) {
		return fmt.Errorf("%s has no heading #%s", file, anchor)
	}
	return nil
}

// anchors returns what GitHub generates for a page's headings. It numbers a heading that is repeated.
func anchors(page testkit.Page) (all []string) {
	seen := map[string]int{}
	for _, heading := range page.Headings {
		anchor := strings.Map(func(r rune) rune {
			switch {
			case r == ' ':
				return '-'
			case r == '-' || r == '_' || unicode.IsLetter(r) || unicode.IsDigit(r):
				return unicode.ToLower(r)
			}
			return -1
		}, heading)
		if seen[anchor]++; seen[anchor] > 1 {
			anchor = fmt.Sprint(anchor, "-", seen[anchor]-1)
		}
		all = append(all, anchor)
	}
	return all
}

func TestPagesLinkToWhatExists(t *testing.T) {
	m := readManual(t)
	for _, page := range m {
		for line, target := range links(page) {
			if err := m.check(target); err != nil {
				t.Errorf("%s:%d: %v", page.Path, line, err)
			}
		}
	}
}

func TestDeadLinksAreFound(t *testing.T) {
	page := testkit.ParsePage("a.md", "# The First, of `two`\n## Again\n## Again\n"+
		"[dead](gone.md) ![dead](gone.png \"title\") [dead](#nothing) <a href=\"gone.html\"> [dead](#again-2)\n"+
		"[dead]: gone.txt\n"+
		"[fine](a.md) [fine](#the-first-of-two) [fine](a.md#again-1) [fine](https://example.com/gone) [fine](.)\n"+
		"`[code](gone)`\n```\n[code](gone)\n```\n")
	var lines []int
	for line, target := range links(page) {
		if (manual{page.Path: page}).check(target) != nil {
			lines = append(lines, line)
		}
	}
	if !slices.Equal(lines, []int{4, 4, 4, 4, 4, 5}) {
		t.Errorf("dead links were found in the lines %v", lines)
	}
}

// Messages, comments, alerts and scripts send their readers to pages too.
func TestFilesMentionPagesThatExist(t *testing.T) {
	m := readManual(t)
	for _, name := range testkit.Files(t) {
		data, err := os.ReadFile(testkit.Root(name))
		if err != nil {
			t.Fatal(err)
		}
		if bytes.IndexByte(data, 0) >= 0 { // a binary that was built in the clone
			continue
		}
		for _, at := range mention.FindAllIndex(data, -1) {
			if err := m.check(string(data[at[0]:at[1]])); err != nil {
				t.Errorf("%s:%d: %v", name, lineAt(string(data), at[0]), err)
			}
		}
	}
}

const index = "docs/README.md"

// A folder with a README.md, such as that of the decisions, can list its own pages.
func TestTheIndexListsEveryPage(t *testing.T) {
	m := readManual(t)
	lists := func(list, name string) bool {
		for _, target := range links(m[list]) {
			if file, _, _ := strings.Cut(target, "#"); file == name || file+"/README.md" == name {
				return true
			}
		}
		return false
	}
	for name := range m {
		if !strings.HasPrefix(name, "docs/") || name == index || signpost.MatchString(name) {
			continue
		}
		if folder := path.Dir(name) + "/README.md"; !lists(index, name) && (folder == name || !lists(folder, name)) {
			t.Errorf("%s is not listed: add it to %s", name, index)
		}
	}
}
