package testkit_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

func TestAPageIsSplitIntoProseAndCode(t *testing.T) {
	const text = "# Title\n\n```sh\n# no heading\n\n    true\n```\n\n## Steps\n\n" +
		"1. First:\n   ```go\n   if a {\n   \tb()\n   }\n   ```\n\nThen:\n\n    one \\\n      two\n\nThe end.\n"
	page := testkit.ParsePage("a.md", text)
	want := []testkit.Block{
		{Language: "sh", Text: "# no heading\n\n    true\n", Line: 4, Heading: "Title"},
		{Language: "go", Text: "if a {\n\tb()\n}\n", Line: 13, Heading: "Steps"},
		{Text: "one \\\n  two\n", Line: 20, Heading: "Steps"},
	}
	if !slices.Equal(page.Blocks, want) {
		t.Errorf("the blocks are %#v", page.Blocks)
	}
	if !slices.Equal(page.Headings, []string{"Title", "Steps"}) {
		t.Errorf("the headings are %q", page.Headings)
	}
	if words := strings.Join(strings.Fields(page.Prose), " "); words != "# Title ## Steps 1. First: Then: The end." {
		t.Errorf("the prose is %q", words)
	}
	if strings.Count(page.Prose, "\n") != strings.Count(text, "\n") {
		t.Errorf("the prose has other line numbers than the page:\n%s", page.Prose)
	}
	if code := page.Code(t, "Steps", "go"); !slices.Equal(code, []string{want[1].Text}) {
		t.Errorf("the Go code under Steps is %q", code)
	}
}
