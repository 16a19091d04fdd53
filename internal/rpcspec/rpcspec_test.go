package rpcspec_test

import (
	"os"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/keyquorum/keyquorum/internal/rpcspec"
)

// released has the number of methods in each service of 0.1.0.
var released = map[protoreflect.Name]int{
	"AccessService": 3, "AuditService": 2, "BackupService": 1, "CallService": 1, "ClusterService": 6, "InspectService": 2,
	"KeyringService": 2, "LeaseService": 1, "LoginService": 5, "RecoveryService": 1, "SessionService": 3, "SettingsService": 2,
	"TokenService": 5, "UpgradeService": 1, "WatchService": 1,
}

// methods returns all RPCs of the protos, without asking the table.
func methods() (all []protoreflect.MethodDescriptor) {
	protoregistry.GlobalFiles.RangeFilesByPackage("keyquorum.v1", func(file protoreflect.FileDescriptor) bool {
		for s := range file.Services().Len() {
			service := file.Services().Get(s)
			for m := range service.Methods().Len() {
				all = append(all, service.Methods().Get(m))
			}
		}
		return true
	})
	return all
}

func TestEachRPCHasACompleteRow(t *testing.T) {
	if len(methods()) < len(rpcspec.All) {
		t.Errorf("the table has %d rows for %d RPCs: remove the one that stands twice", len(rpcspec.All), len(methods()))
	}
	for _, method := range methods() {
		row := rpcspec.Taking(method.Input())
		if row.Method != method {
			t.Errorf("%s needs a row in internal/rpcspec/table.go, and a type of request that no other RPC takes", method.FullName())
			continue
		}
		for _, fault := range faultsOf(row) {
			t.Errorf("%s in internal/rpcspec/table.go: %s", method.FullName(), fault)
		}
	}
}

func faultsOf(row *rpcspec.RPC) (faults []string) {
	options, _ := row.Method.Options().(*descriptorpb.MethodOptions)
	reads := options.GetIdempotencyLevel() == descriptorpb.MethodOptions_NO_SIDE_EFFECTS
	changes := !reads && row.Class != rpcspec.Stream
	service := row.Method.Parent().(protoreflect.ServiceDescriptor)
	count, isReleased := released[service.Name()]
	for fault, found := range map[string]bool{
		"set Class": row.Class == 0,
		"set Resend, or mark it NO_SIDE_EFFECTS in the proto":           changes && row.Resend == 0,
		"set Advice, or mark it NO_SIDE_EFFECTS in the proto":           changes && (row.Advice.Unknown == "" || row.Advice.Conflict == ""),
		"it has side effects, so its Class must be Write or Revocation": changes && !row.Class.Writes() && !row.Founding,
		"the proto says NO_SIDE_EFFECTS, but its Class is for writes":   reads && row.Class.Writes(),
		"only a Repeatable RPC can be Streamed":                         row.Streamed && row.Resend != rpcspec.Repeatable,
		"set Name: another RPC has the same":                            rpcspec.Named(row.Name) != row,
		"set Format, so that callers of an older node are told why":     !isReleased && row.Format < 3,
		"a released service cannot get new methods: add a new service":  isReleased && row.Method.Index() >= count,
	} {
		if found {
			faults = append(faults, fault)
		}
	}
	return faults
}

// An older node drops a field that it does not know from a binary request, and carries out the rest. So a request of a
// released RPC is binary only if it has no other fields than those in testdata/binary-fields.txt.
func TestNewFieldsAreSentAsJSON(t *testing.T) {
	text, err := os.ReadFile("testdata/binary-fields.txt")
	if err != nil {
		t.Fatal(err)
	}
	listed := strings.Split(string(text), "\n")
	for _, row := range rpcspec.All {
		if _, ok := released[row.Method.Parent().Name()]; !ok {
			continue
		}
		kind, err := protoregistry.GlobalTypes.FindMessageByName(row.Method.Input().FullName())
		if err != nil {
			t.Fatal(err)
		}
		for _, path := range leaves(row.Method.Input()) {
			req := kind.New()
			name := row.Name + fill(req, path)
			switch asJSON, isListed := row.NeedsJSON(req.Interface()), slices.Contains(listed, name); {
			case !asJSON && !isListed:
				t.Errorf("older nodes would drop %s silently: have HasNewField report it in internal/rpcspec/table.go, "+
					"or list it in testdata/binary-fields.txt if that does no harm", name)
			case asJSON && isListed:
				t.Errorf("%s is sent as JSON, although all nodes know it", name)
			}
		}
	}
}

// leaves returns the paths to all fields in a message that do not hold another message of the API.
func leaves(m protoreflect.MessageDescriptor) (paths [][]protoreflect.FieldDescriptor) {
	for i := range m.Fields().Len() {
		f := []protoreflect.FieldDescriptor{m.Fields().Get(i)}
		if inner := f[0].Message(); inner != nil && inner.ParentFile().Package() == "keyquorum.v1" {
			for _, rest := range leaves(inner) {
				paths = append(paths, slices.Concat(f, rest))
			}
		} else {
			paths = append(paths, f)
		}
	}
	return paths
}

// fill sets the field at the end of a path, and returns the path as text.
func fill(m protoreflect.Message, path []protoreflect.FieldDescriptor) string {
	f := path[0]
	name, value := "."+string(f.Name()), m.NewField(f)
	element := value
	if f.IsList() {
		element = value.List().NewElement()
	}
	if len(path) > 1 {
		name += fill(element.Message(), path[1:])
	}
	if f.IsList() {
		value.List().Append(element)
	} else if sample, ok := samples[f.Kind()]; ok {
		value = protoreflect.ValueOf(sample)
	}
	m.Set(f, value)
	return name
}

// samples has a value that is not zero for each kind of field.
var samples = map[protoreflect.Kind]any{
	protoreflect.BoolKind: true, protoreflect.StringKind: "x", protoreflect.BytesKind: []byte("x"),
	protoreflect.EnumKind: protoreflect.EnumNumber(1), protoreflect.Int32Kind: int32(1), protoreflect.Int64Kind: int64(1),
	protoreflect.Uint32Kind: uint32(1), protoreflect.Uint64Kind: uint64(1),
}
