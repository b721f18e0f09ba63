package status

import (
	"crypto/ed25519"
	"crypto/x509"
	"fmt"
	"math/big"
	"reflect"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

// fill gives each field of a message another value that is not zero.
func fill(m protoreflect.Message, next *int) {
	value := func(f protoreflect.FieldDescriptor, empty protoreflect.Value) protoreflect.Value {
		*next++
		switch f.Kind() {
		case protoreflect.MessageKind:
			fill(empty.Message(), next)
			return empty
		case protoreflect.BoolKind:
			return protoreflect.ValueOf(true)
		case protoreflect.EnumKind:
			return protoreflect.ValueOfEnum(1)
		case protoreflect.StringKind:
			return protoreflect.ValueOf(fmt.Sprint("text ", *next))
		case protoreflect.BytesKind:
			return protoreflect.ValueOf(fmt.Append(nil, *next))
		}
		return protoreflect.ValueOf(reflect.ValueOf(*next).Convert(reflect.TypeOf(empty.Interface())).Interface())
	}
	for i := range m.Descriptor().Fields().Len() {
		switch f := m.Descriptor().Fields().Get(i); {
		case f.IsMap(), f.Name() == "nanos", strings.HasPrefix(string(f.Name()), "degraded"): // unused
		case f.IsList():
			list := m.Mutable(f).List()
			list.Append(value(f, list.NewElement()))
		default:
			m.Set(f, value(f, m.NewField(f)))
		}
	}
}

// Commands of every release must get each fact that a server judges itself by.
func TestAResponseHasEveryFieldOfTheState(t *testing.T) {
	want := new(chanceryv1.GetStatusResponse)
	fill(want.ProtoReflect(), new(int))
	public, key, _ := ed25519.GenerateKey(nil)
	template := &x509.Certificate{SerialNumber: big.NewInt(1)}
	der, err := x509.CreateCertificate(nil, template, template, public, key)
	if err != nil {
		t.Fatal(err)
	}
	want.Certificates[0].Certificate = der
	want.Problems[0].Unknown = false
	want.Unknown[0].Critical = false
	want.Unknown[0].Remedy = ""
	s, err := StateOf(want)
	if err != nil {
		t.Fatal(err)
	}
	if got := ResponseOf(s); !proto.Equal(got, want) {
		t.Errorf("got\n%v\nwant\n%v", got, want)
	}
}
