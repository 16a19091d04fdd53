package cli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"runtime"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/keyquorum/keyquorum/internal/compat/oldapi"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Printer writes to one of the standard streams, in colour if that is a terminal, and remembers the first error.
type Printer struct {
	w      io.Writer
	colour bool
	failed error
}

// NewPrinter returns a Printer that uses colour on a terminal, unless NO_COLOR (no-color.org) or TERM=dumb is set.
func NewPrinter(w io.Writer, env func(string) (string, bool)) *Printer {
	noColour, _ := env("NO_COLOR")
	term, _ := env("TERM")
	if _, modern := env("WT_SESSION"); runtime.GOOS == "windows" && !modern && term == "" {
		term = "dumb" // unlike Windows Terminal, the classic console prints escape sequences as text
	}
	return &Printer{w: w, colour: isTerminal(w) && noColour == "" && term != "dumb"}
}

func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	return err == nil && info.Mode()&os.ModeCharDevice != 0
}

// Write is part of io.Writer.
func (p *Printer) Write(b []byte) (int, error) {
	n, err := p.w.Write(b)
	if p.failed == nil {
		p.failed = err
	}
	return n, err
}

// MakePrivate closes the file to other users, if the stream is redirected to one.
func (p *Printer) MakePrivate() error {
	if f, ok := p.w.(*os.File); ok && runtime.GOOS != "windows" {
		if info, err := f.Stat(); err == nil && info.Mode().IsRegular() {
			return f.Chmod(0o600)
		}
	}
	return nil
}

// Err returns the first error of writing, which means that nobody reads the output any more.
func (p *Printer) Err() error { return p.failed }

// Printf formats as fmt.Printf does. It quotes strings and errors among args that contain control characters.
func (p *Printer) Printf(format string, args ...any) {
	for i, arg := range args {
		switch arg := arg.(type) {
		case string:
			args[i] = Clean(arg)
		case error:
			args[i] = Clean(arg.Error())
		}
	}
	fmt.Fprintf(p, format, args...)
}

// JSON prints a protobuf message as the API's JSON, or any other value as encoding/json does, in one line.
func (p *Printer) JSON(answer any) error {
	text, err := JSON(answer)
	if err == nil {
		p.Printf("%s\n", text)
	}
	return err
}

// JSON returns what Printer.JSON prints. Characters that could control a terminal are escaped. They occur in strings only, so the
// value stays the same.
func JSON(answer any) (string, error) {
	encode := json.Marshal
	if m, ok := answer.(proto.Message); ok {
		encode = func(any) ([]byte, error) { return oldapi.AppendJSON(nil, m) }
	}
	b, err := encode(answer)
	if err != nil {
		return "", fmt.Errorf("%w: %w", ErrBadAnswer, err)
	}
	var text strings.Builder
	for _, r := range string(b) {
		if unicode.IsPrint(r) {
			text.WriteRune(r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			fmt.Fprintf(&text, `\u%04x`, unit)
		}
	}
	return text.String(), nil
}

// Style is how Paint shows a text.
type Style string

// The styles are ANSI attributes.
const (
	Bold  Style = "1"
	Red   Style = "31"
	Green Style = "32"
)

// painted is a text that Printf leaves as it is.
type painted string

// Paint returns an argument for Printf that prints the text in a style, if p uses colour.
func (p *Printer) Paint(s Style, text string) any {
	if !p.colour {
		return text
	}
	return painted("\x1b[" + string(s) + "m" + Clean(text) + "\x1b[0m")
}

// Fields are names with values.
type Fields [][2]string

// Fields prints each field on its own line, except those without a value.
func (p *Printer) Fields(list Fields) {
	var rows [][]string
	for _, f := range list {
		if f[1] != "" {
			rows = append(rows, []string{"  " + f[0], Exact(f[1])})
		}
	}
	_, _ = io.WriteString(p, aligned(rows)) // p remembers the error
}

// aligned returns rows as lines, with two spaces between the columns.
func aligned(rows [][]string) string {
	var text strings.Builder
	w := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	for _, row := range rows {
		fmt.Fprintln(w, strings.Join(row, "\t"))
	}
	_ = w.Flush() // to memory
	return text.String()
}

// Table prints rows in columns. The header is nil if the rows continue a table.
func (p *Printer) Table(header []string, rows [][]string) {
	all := [][]string{header}
	for _, row := range rows {
		var cells []string
		for _, cell := range row {
			cells = append(cells, cmp.Or(Exact(cell), "-"))
		}
		all = append(all, cells)
	}
	first, rest, _ := strings.Cut(aligned(all), "\n")
	if header != nil {
		first = fmt.Sprint(p.Paint(Bold, first)) + "\n"
	}
	_, _ = io.WriteString(p, first+rest) // p remembers the error
}

// lineWidth is the number of columns that sentences take at most.
const lineWidth = 80

// Paragraph formats as Printf does, and breaks the text into lines, which are indented as the first one.
func (p *Printer) Paragraph(format string, args ...any) {
	var b strings.Builder
	(&Printer{w: &b}).Printf(format, args...)
	text := strings.TrimLeft(b.String(), " ")
	indent := strings.Repeat(" ", b.Len()-len(text))
	p.Printf("%s%s\n", indent, painted(strings.Join(wrap(text, lineWidth-len(indent)), "\n"+indent)))
}

// wrap breaks a text into lines of at most width characters. Longer words stay whole.
func wrap(text string, width int) (lines []string) {
	if utf8.RuneCountInString(text) <= width {
		return []string{text}
	}
	line := ""
	for word := range strings.FieldsSeq(text) {
		if line != "" && utf8.RuneCountInString(line+" "+word) > width {
			lines = append(lines, line)
			line = word
		} else {
			line = strings.TrimPrefix(line+" "+word, " ")
		}
	}
	return append(lines, line)
}

// Clean returns the text, quoted if it contains characters that could control a terminal.
func Clean(text string) string {
	if strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }) || !utf8.ValidString(text) {
		return strconv.Quote(text)
	}
	return text
}

// Exact is like Clean, but also quotes what would look like another text: spaces at an end or in a row, combining accents, a quote at
// the beginning, and the dash that stands for an empty cell.
func Exact(text string) string {
	isAccent := func(r rune) bool { return r >= 0x300 && r < 0x370 } // Unicode's Combining Diacritical Marks
	switch {
	case strings.ContainsFunc(text, isAccent):
		return strconv.QuoteToASCII(text)
	case text != strings.Join(strings.Fields(text), " "), strings.HasPrefix(text, `"`), text == "-":
		return strconv.Quote(text)
	}
	return Clean(text)
}

// Time formats a time as all commands do. It returns "" for the zero time.
func Time(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.UTC().Format(time.RFC3339)
}

// Stamp is like Time, for a protobuf timestamp that may be nil.
func Stamp(t *timestamppb.Timestamp) string {
	if t == nil {
		return ""
	}
	return Time(t.AsTime())
}

// Binding returns "registered" or "bound"; "" for a session without a device's key.
func Binding(s *v1.Session) string {
	if s.GetBinding() == v1.Session_UNBOUND {
		return ""
	}
	return strings.ToLower(s.GetBinding().String())
}

// Terminal reports whether p writes to a terminal, which binary output would garble.
func (p *Printer) Terminal() bool {
	f, ok := p.w.(*os.File)
	if !ok || !isTerminal(f) {
		return false
	}
	info, _ := f.Stat()
	null, _ := os.Stat(os.DevNull)
	return !os.SameFile(info, null)
}
