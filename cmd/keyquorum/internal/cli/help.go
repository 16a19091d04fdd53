package cli

import (
	"cmp"
	"slices"
	"strings"

	"github.com/alecthomas/kong"
)

// overview lists the commands by group. If the user has typed nothing, it lists only the first group.
func (s *Session) overview(all bool) {
	s.Out.Paragraph("Keyquorum issues tokens for users, and verifies them on any node of a cluster. Each session has its own signing key, so a logout ends its tokens everywhere.")
	var group *kong.Group
	for _, node := range s.app.Model.Children {
		if group == nil || node.Group.Key != group.Key {
			if group != nil && !all {
				break
			}
			group = node.Group
			s.Out.Printf("\n%s\n", s.Out.Paint(Bold, group.Title))
		}
		s.Out.entries([][2]string{{usage(node), summary(node)}})
	}
	s.Out.Printf("\n")
	if !all {
		s.Out.Printf("%s help lists all commands.\n", Program)
	}
	s.Out.Printf("%s help COMMAND explains one.\n", Program)
	if all {
		s.Out.Paragraph("Paths such as docs/README.md are pages of the manual. The deb and rpm packages install the manual in /usr/share/doc/keyquorum/docs.")
	}
}

// summary returns the first sentence of a command's help.
func summary(node *kong.Node) string {
	first, _, _ := strings.Cut(node.Help, ". ")
	return strings.TrimSuffix(first, ".")
}

// usage returns a command with its arguments, or with the commands below it.
func usage(node *kong.Node) string {
	words := []string{node.Name}
	for _, arg := range node.Positional {
		if !arg.Tag.Hidden {
			words = append(words, strings.ToUpper(strings.NewReplacer("<", "", ">", "").Replace(arg.Summary())))
		}
	}
	var below []string
	for _, child := range visible(node) {
		below = append(below, child.Name)
	}
	if len(below) > 0 {
		words = append(words, "["+strings.Join(below, "|")+"]")
	}
	return strings.Join(words, " ")
}

// visible returns the commands below a noun, without the one that it is alone.
func visible(node *kong.Node) []*kong.Node {
	return slices.DeleteFunc(slices.Clone(node.Children), func(child *kong.Node) bool { return child.Hidden })
}

// explain prints an example of a command, what the command does, and its arguments and flags.
func (s *Session) explain(node *kong.Node) {
	about := node
	if node.Hidden {
		about = node.Parent
	}
	s.Out.Printf("  %s %s\n\n", Program, about.Tag.Get("example"))
	s.Out.Paragraph("%s", cmp.Or(about.Help, "This command line of release 0.0.1 still works. For its replacement, see docs/operating/porting.md."))
	var below, once, settings [][2]string
	for _, child := range visible(about) {
		below = append(below, [2]string{about.Name + " " + usage(child), summary(child)})
	}
	for _, arg := range node.Positional {
		if !arg.Tag.Hidden {
			once = append(once, [2]string{strings.ToUpper(arg.Name), arg.Help})
		}
	}
	for line := range strings.Lines(node.Detail) {
		name, text, _ := strings.Cut(strings.TrimSpace(line), ": ")
		once = append(once, [2]string{"  " + name, text})
	}
	example := ""
	for _, group := range slices.Backward(node.AllFlags(true)) {
		for _, f := range group {
			if isSetting(f) {
				settings = append(settings, describe(f))
				if example == "" {
					example = envName(f.Name)
				}
			} else if f.Name != "help" {
				once = append(once, describe(f))
			}
		}
	}
	for _, entries := range [][][2]string{below, once} {
		if len(entries) > 0 {
			s.Out.Printf("\n")
			s.Out.entries(entries)
		}
	}
	s.Out.Printf("\nAlso as variables, such as %s, or as keys in a settings file:\n", example)
	s.Out.entries(settings)
}

func describe(f *kong.Flag) [2]string {
	name, text := "--"+f.Name, f.Help
	if !f.IsBool() {
		name += " " + f.FormatPlaceHolder()
	}
	if f.HasDefault {
		text += " Default: " + f.Default + "."
	}
	return [2]string{name, text}
}

// entries prints names, and beside each a text, whose lines stay in their column.
func (p *Printer) entries(list [][2]string) {
	const column = 30
	for _, e := range list {
		name := "  " + e[0]
		if len(name) > column-2 {
			p.Printf("%s\n", name)
			name = ""
		}
		for _, line := range wrap(e[1], lineWidth-column) {
			p.Printf("%-*s%s\n", column, name, line)
			name = ""
		}
	}
}
