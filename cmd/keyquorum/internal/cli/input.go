package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/keyquorum/keyquorum/internal/plainfile"
)

// MaxInput is the maximum size of a file or of stdin in bytes: far more than settings, claims or a token need.
const MaxInput = 1 << 20

// readMapping reads a YAML file with one mapping, and returns its keys and values in turn. Empty documents are skipped.
func readMapping(path string) (pairs []*yaml.Node, err error) {
	data, err := plainfile.Read(path, MaxInput, nil)
	if err != nil {
		return nil, err
	}
	for d := yaml.NewDecoder(bytes.NewReader(data)); ; {
		var doc yaml.Node
		switch err := d.Decode(&doc); {
		case errors.Is(err, io.EOF):
			return pairs, nil
		case err != nil && bytes.ContainsRune(data, '\u00a0'):
			return nil, fmt.Errorf("%s: %w; replace its non-breaking spaces with ordinary ones", path, err)
		case err != nil:
			return nil, fmt.Errorf("%s is not YAML: %s", path, strings.TrimPrefix(err.Error(), "yaml: "))
		case doc.Content[0].Tag == "!!null":
		case pairs != nil:
			return nil, fmt.Errorf("%s contains more than one YAML document", path)
		case doc.Content[0].Kind != yaml.MappingNode:
			return nil, fmt.Errorf("%s must contain lines of the form \"name: value\"", path)
		default:
			pairs = doc.Content[0].Content
		}
	}
}

// readFile reads the settings file, which maps flag names to values or lists of values.
func (s *settings) readFile(path string) error {
	pairs, err := readMapping(path)
	if err != nil {
		return err
	}
	s.dir = filepath.Dir(path)
	for pair := range slices.Chunk(pairs, 2) {
		name, line := pair[0].Value, pair[0].Line
		key := s.names.find(name)
		v := given{where: fmt.Sprintf("%s:%d: %s", path, line, name), texts: scalars(pair[1]), line: line}
		if tag := pair[1].ShortTag(); !strings.HasPrefix(tag, "!!") {
			s.warn(v.where, "the YAML tag "+tag+" is ignored; if it is part of the value, put the value in quotes")
		}
		switch before, twice := s.file[key]; {
		case key == configFlag:
			s.fault(v.where, "there is no such setting; a settings file cannot include another")
		case !s.names[key]:
			s.fault(v.where, s.names.unknown(name, strings.ToLower))
		case twice:
			s.fault(v.where, fmt.Sprintf("is already set in line %d", before.line))
		case v.texts == nil:
			s.fault(v.where, "needs a value, or a list of values")
		default:
			s.file[key] = v
		}
	}
	return nil
}

// scalars returns the texts of a plain value or of a list of them, as written in the file; nil if there are none.
func scalars(n *yaml.Node) (list []string) {
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	items := n.Content
	if n.Kind == yaml.ScalarNode {
		items = []*yaml.Node{n}
	}
	for _, item := range items {
		if item.Kind == yaml.AliasNode {
			item = item.Alias
		}
		if n.Kind == yaml.MappingNode || item.Kind != yaml.ScalarNode || item.Tag == "!!null" {
			return nil
		}
		if item.Style == 0 { // YAML keeps non-breaking spaces around an unquoted value
			item.Value = strings.TrimSpace(item.Value)
		}
		list = append(list, item.Value)
	}
	return list
}

// Read returns the content of a file, which may be a pipe, or of stdin if the path is "-", for the flag or argument what. It returns when
// ctx ends, even if the other end of the pipe has sent nothing.
func (s *Session) Read(ctx context.Context, what, path string) ([]byte, error) {
	path, err := expandHome(path)
	if err != nil {
		return nil, Usagef("%s: %s", what, err)
	}
	if path == "-" && isTerminal(s.Stdin) {
		end := "Ctrl-D"
		if runtime.GOOS == "windows" {
			end = "Ctrl-Z and Enter"
		}
		s.Err.Printf("Paste it here, and end with %s on a line of its own:\n", end)
	}
	type result struct {
		data []byte
		err  error
	}
	done := make(chan result, 1)
	go func() {
		var r result
		if path == "-" {
			r.data, r.err = readAll(s.Stdin, "stdin")
		} else if file, err := os.Open(path); err != nil {
			r.err = err
		} else {
			r.data, r.err = readAll(file, path)
			_ = file.Close()
		}
		done <- r
	}()
	select {
	case r := <-done:
		if r.err != nil {
			return nil, Usagef("%s: %s", what, r.err)
		}
		return r.data, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("interrupted while reading the input: %w", ctx.Err())
	}
}

func readAll(r io.Reader, name string) ([]byte, error) {
	data, err := io.ReadAll(io.LimitReader(r, MaxInput+1))
	if err == nil && len(data) > MaxInput {
		err = fmt.Errorf("%s is %w: more than %d bytes", name, plainfile.ErrTooLong, MaxInput)
	}
	if err != nil {
		return nil, err
	}
	return plainfile.Text(data)
}
