package document

import (
	"encoding/json"
	"errors"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/store"
)

func TestAFormatAllowsOnlyWhatTheSameReleasesRead(t *testing.T) {
	for stored, limit := range map[int]int{1: 4, 3: 4, 4: 4, 5: 5, 6: 8, 7: 8, 8: 8, 9: 11, 10: 11, 11: 11} {
		for format := 1; format <= 13; format++ {
			allowed := (&Document{Format: stored}).Allows(format)
			if effect := FormatEffect(stored, format); allowed != (format <= limit) || allowed != (effect == "") {
				t.Errorf("format %d allows %d: %v, with the effect %q", stored, format, allowed, effect)
			}
		}
	}
	if effect := FormatEffect(FollowedFormat, UndoFormat); !strings.Contains(effect, "up to 0.4.0") {
		t.Error(effect)
	}
	if effect := FormatEffect(UndoFormat, UndoFormat+1); !strings.Contains(effect, "up to 0.5.0") {
		t.Error(effect)
	}
	if d := New(); !d.Allows(NewestFormat()) || must(d.Reissue(0)).Format != NewestFormat() {
		t.Error("a new installation, or its restore, lacks features")
	}
}

func TestRowsPassTheSameGate(t *testing.T) {
	before := &Document{Format: MaxFormat}
	next := before.Clone()
	row := store.Row{Key: MachinePrefix + "vm", Value: must(json.Marshal(Machine{LastSeen: time.Now()}))}
	must(0, next.CountRow(row))
	_, err := next.SettleFormat(before)
	if e, ok := errors.AsType[*FormatError](err); !ok || e.Needed != FollowedFormat {
		t.Errorf("a row of a newer format: %v", err)
	}
}

// eachField calls visit for each stored field below v, while only that field and the path to it are set.
func eachField(v reflect.Value, path string, visit func(path string)) {
	defer v.SetZero()
	switch t := v.Type(); {
	case t == reflect.TypeFor[time.Time]():
		v.Set(reflect.ValueOf(time.Now()))
	case t.Kind() == reflect.Struct:
		for i := range t.NumField() {
			if f := t.Field(i); f.IsExported() && f.Tag.Get("json") != "-" {
				eachField(v.Field(i), path+"."+f.Name, visit)
			}
		}
		return
	case t.Kind() == reflect.Pointer:
		v.Set(reflect.New(t.Elem()))
		eachField(v.Elem(), path, visit)
		return
	case t.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(t, 1, 1))
		eachField(v.Index(0), path, visit)
		return
	case t.Kind() == reflect.Map:
		element := reflect.New(t.Elem()).Elem()
		v.Set(reflect.MakeMap(t))
		eachField(element, path, func(path string) {
			v.SetMapIndex(reflect.Zero(t.Key()), element)
			visit(path)
		})
		return
	case t.Kind() == reflect.String:
		v.SetString("x")
	case t.Kind() == reflect.Bool:
		v.SetBool(true)
	default:
		v.Set(reflect.ValueOf(1).Convert(t))
	}
	visit(path)
}

// Releases reject unknown fields, so a field that Needs ignores would lock them out unnoticed. Never add to the list.
func TestEveryNewFieldNeedsANewFormat(t *testing.T) {
	released := strings.Fields(string(must(os.ReadFile("testdata/format8-fields.txt"))))
	var d Document
	found := 0
	eachField(reflect.ValueOf(&d).Elem(), "Document", func(path string) {
		if slices.Contains(released, path) {
			found++
		} else if d.Needs() <= FollowedFormat {
			t.Errorf("%s is not in format 8, so Needs must return a later format when it is set", path)
		}
	})
	if found != len(released) {
		t.Errorf("only %d of the %d released fields exist", found, len(released))
	}
}

func TestANewerFormatNamesTheWayBack(t *testing.T) {
	if text := errNewerFormat(NewestFormat() + 1).Error(); !strings.Contains(text, "`chancery state downgrade --to ") {
		t.Error(text)
	}
}
