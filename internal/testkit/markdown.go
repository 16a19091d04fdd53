package testkit

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// Page is a Markdown file of the repository.
type Page struct {
	Path     string   // from the repository's root, with slashes
	Prose    string   // the text with the lines of code blocks left empty, so that line numbers stay
	Headings []string // without the number signs
	Blocks   []Block
}

// Block is a fenced or an indented code block.
type Block struct {
	Language string // empty for an indented block, and for a fence that names none
	Text     string // without the fences and the block's indentation; every line ends with a newline
	Line     int    // of the first line of code, counted from 1
	Heading  string // the nearest heading above, of any level
}

// Files returns the paths of the repository's files, except for test data and what was built.
func Files(t testing.TB) (paths []string) {
	t.Helper()
	err := fs.WalkDir(os.DirFS(root), ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() && slices.Contains([]string{".git", "bin", "testdata"}, entry.Name()) {
			return fs.SkipDir
		}
		if err == nil && entry.Type().IsRegular() {
			paths = append(paths, name)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return paths
}

// Pages returns all Markdown files of the repository.
func Pages(t testing.TB) (pages []Page) {
	t.Helper()
	for _, name := range Files(t) {
		if path.Ext(name) == ".md" {
			pages = append(pages, ReadPage(t, name))
		}
	}
	return pages
}

// ReadPage returns the page at a path such as docs/guides/streams.md.
func ReadPage(t testing.TB, name string) Page {
	t.Helper()
	text, err := os.ReadFile(Root(name))
	if err != nil {
		t.Fatal(err)
	}
	return ParsePage(name, string(text))
}

// element matches a fenced block (groups 1 to 3), an indented block after an empty line (4), or a heading (5).
var element = regexp.MustCompile("(?m)^(?:( *)```(\\w*).*\n((?:.*\n)*?) *```$|\n((?: {4}.*\n)+)|#{1,6} +(.+))")

// ParsePage splits Markdown into its prose, headings and code blocks.
func ParsePage(name, text string) Page {
	page := Page{Path: name}
	heading, end := "", 0
	for _, at := range element.FindAllStringSubmatchIndex(text, -1) {
		group := func(n int) string { return text[max(at[2*n], 0):max(at[2*n+1], 0)] }
		if group(5) != "" {
			heading = group(5)
			page.Headings = append(page.Headings, heading)
			continue
		}
		indent, code := group(1), group(3)
		if group(4) != "" {
			code = group(4)
			indent = code[:len(code)-len(strings.TrimLeft(code, " "))]
		}
		code = strings.ReplaceAll("\n"+code, "\n"+indent, "\n")[1:]
		page.Blocks = append(page.Blocks, Block{group(2), code, strings.Count(text[:at[0]], "\n") + 2, heading})
		page.Prose += text[end:at[0]] + strings.Repeat("\n", strings.Count(group(0), "\n"))
		end = at[1]
	}
	page.Prose += text[end:]
	return page
}

// Code returns the text of the blocks in a language that stand directly under a heading, or on the whole page if the
// heading is empty. It fails the test if there is none.
func (p Page) Code(t testing.TB, heading, language string) (code []string) {
	t.Helper()
	for _, block := range p.Blocks {
		if block.Language == language && (heading == "" || block.Heading == heading) {
			code = append(code, block.Text)
		}
	}
	if len(code) == 0 {
		t.Fatalf("%s has no %q block under the heading %q", p.Path, language, heading)
	}
	return code
}
