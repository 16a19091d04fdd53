package fsm

import (
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
)

// releasedOperations has the field numbers of the operations of each released format. A list never changes.
var releasedOperations = map[int][]protowire.Number{
	1: {2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 30, 31, 32, 40, 41},
	2: {17, 18, 19, 20, 21},
}

// The source, log.proto, the table and everyOp have the same operations.
func TestEachOperationHasARow(t *testing.T) {
	var declared, rows []string
	files, _ := filepath.Glob("*.go")
	apply := regexp.MustCompile(`(\w+)\) apply\(\w* ?\*draft`)
	for _, file := range files {
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range apply.FindAllSubmatch(source, -1) {
			declared = append(declared, string(match[1]))
		}
	}
	fields := schema().Messages().ByName("Command").Oneofs().ByName("op").Fields()
	for _, o := range operations {
		rows = append(rows, o.typ.Name())
		if field := fields.ByNumber(o.field); field == nil || string(field.Message().Name()) != o.typ.Name() {
			t.Errorf("%s is not field %d of Command in log.proto", o.typ, o.field)
		}
		if fields, released := releasedOperations[o.format]; released && !slices.Contains(fields, o.field) {
			t.Errorf("nodes of format %d do not know %s: give its row in operations.go an unreleased format", o.format, o.typ)
		}
		if !slices.ContainsFunc(everyOp(), func(op Op) bool { return reflect.TypeOf(op) == o.typ }) {
			t.Errorf("everyOp in entry_test.go lacks %s", o.typ)
		}
	}
	slices.Sort(declared)
	slices.Sort(rows)
	if !slices.Equal(declared, rows) || fields.Len() != len(rows) {
		t.Errorf("the source has %v\nthe table has %v\nlog.proto has %d", declared, rows, fields.Len())
	}
}

func TestOperationsReportTheirCandidates(t *testing.T) {
	for _, op := range everyOp() {
		if got, want := len(candidates(op)), countCandidates(reflect.ValueOf(op)); got != want {
			t.Errorf("%T reports %d of its %d candidates", op, got, want)
		}
	}
}

func countCandidates(v reflect.Value) (n int) {
	switch v = reflect.Indirect(v); {
	case !v.IsValid():
	case v.Type() == reflect.TypeFor[Candidate]():
		return 1
	case v.Kind() == reflect.Struct:
		for _, field := range v.Fields() {
			n += countCandidates(field)
		}
	case v.Kind() == reflect.Slice:
		for i := range v.Len() {
			n += countCandidates(v.Index(i))
		}
	}
	return n
}
