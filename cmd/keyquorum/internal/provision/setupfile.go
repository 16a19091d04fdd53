package provision

import (
	"fmt"
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/plainfile"
)

// settingsFile edits a settings file, and keeps the comments and settings that the operator has added.
type settingsFile struct {
	path     string
	document yaml.Node
}

func readSettingsFile(path string) (*settingsFile, error) {
	text, err := plainfile.Read(path, cli.MaxInput, nil)
	if err != nil {
		return nil, err
	}
	f := &settingsFile{path: path}
	if err := yaml.Unmarshal(text, &f.document); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	if len(f.document.Content) == 0 || f.document.Content[0].Kind != yaml.MappingNode {
		return nil, fmt.Errorf("%s: must have lines of the form NAME: VALUE", path)
	}
	return f, nil
}

// value returns the value of a setting whose name is in any style, or nil.
func (f *settingsFile) value(name string) *yaml.Node {
	for pair := range slices.Chunk(f.document.Content[0].Content, 2) {
		if cli.SameName(pair[0].Value, name) {
			return pair[1]
		}
	}
	return nil
}

func (f *settingsFile) get(name string) string {
	if v := f.value(name); v != nil {
		return v.Value
	}
	return ""
}

func (f *settingsFile) set(name, text string) {
	v := f.value(name)
	if v == nil {
		v = new(yaml.Node)
		mapping := f.document.Content[0]
		mapping.Content = append(mapping.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: name}, v)
	}
	v.Kind, v.Tag, v.Style, v.Value, v.Content = yaml.ScalarNode, "!!str", yaml.DoubleQuotedStyle, text, nil
}

func (f *settingsFile) save() error {
	text, err := yaml.Marshal(&f.document)
	if err != nil {
		return fmt.Errorf("%s: %w", f.path, err)
	}
	return plainfile.Replace(f.path, text)
}

// updateSettingsFile sets pairs of name and value in a file.
func updateSettingsFile(path string, settings ...[2]string) error {
	f, err := readSettingsFile(path)
	if err != nil {
		return err
	}
	for _, setting := range settings {
		f.set(setting[0], setting[1])
	}
	return f.save()
}
