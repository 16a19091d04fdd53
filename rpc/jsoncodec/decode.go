package jsoncodec

import (
	"fmt"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/keyquorum/keyquorum/internal/duration"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/plainfile"
	"github.com/keyquorum/keyquorum/internal/strictjson"
)

// MaxDepth is how deep objects and lists may be nested in a whole body.
const MaxDepth = 64

// Unmarshal reads data into m, which it clears first. If data is not valid, the error is a *fault.InvalidError, which names the
// field and the position and quotes no value: those can be tokens. What m has then is of no use.
func Unmarshal(data []byte, m proto.Message) error { return Limits{}.Unmarshal(data, m) }

// Limits bound the memory that a decoded message takes. Zero means no limit.
type Limits struct {
	// List limits the entries of each repeated field, and Total those of all lists and objects together.
	List, Total int
}

// Unmarshal is like the function Unmarshal, but fails at the first entry beyond a limit.
func (l Limits) Unmarshal(data []byte, m proto.Message) error {
	proto.Reset(m)
	data, err := plainfile.Text(data)
	if err != nil {
		return fault.Invalid("", err.Error())
	}
	d := decoder{strictjson.New(string(data), MaxDepth), l.List}
	d.LimitEntries(l.Total)
	if d.Peek() != '{' {
		return fault.Invalid("", "the body must be a JSON object: send at least {} (line 1, column 1)")
	}
	if !d.message(m.ProtoReflect()) || !d.End() {
		return fault.Invalid(d.Failure())
	}
	return nil
}

// decoder puts what the scanner reads into messages. It leaves times and scalars to protojson, one at a time.
type decoder struct {
	strictjson.Scanner
	maxList int
}

func (d *decoder) message(m protoreflect.Message) (ok bool) {
	switch known := m.Interface().(type) {
	case *structpb.Struct:
		var read *structpb.Struct
		read, ok = d.Struct()
		known.Fields = read.GetFields()
		return ok
	case *durationpb.Duration:
		return d.duration(known)
	case *timestamppb.Timestamp:
		return d.delegate(known, `a time such as "2030-01-02T15:04:05Z"`)
	}
	fields := m.Descriptor().Fields()
	return d.Object(func(name string) bool {
		fd := fields.ByJSONName(name)
		if fd == nil {
			return d.Fail(unknown(fields, name))
		}
		return d.field(m, fd)
	})
}

// unknown says that name is no field, and which there are, or how it is spelled if there is one much like it.
func unknown(fields protoreflect.FieldDescriptors, name string) string {
	var names []string
	for i := range fields.Len() {
		known := fields.Get(i).JSONName()
		names = append(names, known)
		if strings.EqualFold(strings.ReplaceAll(name, "_", ""), known) {
			return fmt.Sprintf("unknown field: it is spelled %q", known)
		}
	}
	if len(names) == 0 {
		return "unknown field: the request has none"
	}
	return "unknown field: there are " + strings.Join(names, ", ")
}

// field reads the value of fd into m. It refuses null, which languages write for a variable without a value: where a field is left out, a
// request can mean much more, such as all sessions instead of one.
func (d *decoder) field(m protoreflect.Message, fd protoreflect.FieldDescriptor) bool {
	if d.Peek() == 'n' {
		return d.Fail("must not be null: give a value, or leave the field out")
	}
	if fd.IsList() {
		list := m.Mutable(fd).List()
		return d.ArrayUpTo(d.maxList, func() bool {
			v, ok := d.value(list.NewElement(), fd)
			if ok {
				list.Append(v)
			}
			return ok
		})
	}
	if of := fd.ContainingOneof(); of != nil && m.WhichOneof(of) != nil {
		return d.Fail("excludes another field that is there")
	}
	v, ok := d.value(m.NewField(fd), fd)
	if ok {
		m.Set(fd, v)
	}
	return ok
}

// duration reads seconds as a number, or text for duration.Parse. Protobuf's own text, "900s", is one of these.
func (d *decoder) duration(m *durationpb.Duration) bool {
	text, ok := d.Value()
	if !ok {
		return false
	}
	if bare, quoted := strings.CutPrefix(text, `"`); quoted {
		text = strings.TrimSuffix(bare, `"`)
	} else {
		text += "s"
	}
	read, err := duration.Parse(text)
	if err != nil {
		return d.Fail(`must be seconds as a number, or a duration such as "900s", "1h30m" or "30d"`)
	}
	proto.Merge(m, durationpb.New(read))
	return true
}

// scalars has the wrapper message of each kind of scalar that requests have, and what its values look like in JSON.
var scalars = map[protoreflect.Kind]struct {
	wrapper proto.Message
	form    string
}{
	protoreflect.BoolKind:   {&wrapperspb.BoolValue{}, "true or false"},
	protoreflect.BytesKind:  {&wrapperspb.BytesValue{}, "base64 in a string"},
	protoreflect.Int32Kind:  {&wrapperspb.Int32Value{}, "an integer of 32 bits"},
	protoreflect.Uint32Kind: {&wrapperspb.UInt32Value{}, "a non-negative integer of 32 bits"},
	protoreflect.Int64Kind:  {&wrapperspb.Int64Value{}, "an integer of 64 bits"},
	protoreflect.Uint64Kind: {&wrapperspb.UInt64Value{}, "a non-negative integer of 64 bits"},
}

// value reads one value of fd's kind. If that is a message, it is read into fresh.
func (d *decoder) value(fresh protoreflect.Value, fd protoreflect.FieldDescriptor) (protoreflect.Value, bool) {
	switch fd.Kind() {
	case protoreflect.MessageKind:
		return fresh, d.message(fresh.Message())
	case protoreflect.StringKind:
		text, ok := d.String()
		return protoreflect.ValueOfString(text), ok
	case protoreflect.EnumKind:
		return d.enum(fd.Enum().Values())
	}
	scalar := scalars[fd.Kind()]
	m := scalar.wrapper.ProtoReflect().New()
	ok := d.delegate(m.Interface(), scalar.form)
	return m.Get(m.Descriptor().Fields().ByNumber(1)), ok
}

// enum reads the name of one of the values.
func (d *decoder) enum(values protoreflect.EnumValueDescriptors) (protoreflect.Value, bool) {
	text, ok := d.Value()
	if !ok {
		return protoreflect.Value{}, false
	}
	var names []string
	for i := range values.Len() {
		value := values.Get(i)
		if text == `"`+string(value.Name())+`"` {
			return protoreflect.ValueOfEnum(value.Number()), true
		}
		if value.Number() != 0 { // it means the same as no value
			names = append(names, string(value.Name()))
		}
	}
	return protoreflect.Value{}, d.Fail("must be one of " + strings.Join(names, ", "))
}

// delegate has protojson read the next value.
func (d *decoder) delegate(m proto.Message, form string) bool {
	text, ok := d.Value()
	if ok && protojson.Unmarshal([]byte(text), m) != nil {
		return d.Fail("must be " + form)
	}
	return ok
}
