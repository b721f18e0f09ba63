package strictjson

import (
	"errors"
	"io"
	"strings"
	"testing"
)

func TestUnmarshalNamesWhatIsWrong(t *testing.T) {
	for data, want := range map[string]error{
		`{"a":1} `: nil, "": io.EOF, " \n": io.EOF, `{"a":1`: io.ErrUnexpectedEOF, `{"a`: io.ErrUnexpectedEOF,
		`{"a":`: io.ErrUnexpectedEOF, `{"a":1}{}`: errTrailing, `{"a":1}}`: errTrailing,
	} {
		if err := Unmarshal([]byte(data), new(struct{ A int })); !errors.Is(err, want) {
			t.Errorf("%q: got %v, want %v", data, err, want)
		}
	}
	for data, want := range map[string]string{`{"b":1}`: "unknown field", `{"a":x}`: "invalid character"} {
		if err := Unmarshal([]byte(data), new(struct{ A int })); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", data, err, want)
		}
	}
}

func TestListsMayReachTheirLimits(t *testing.T) {
	full := `"a":[` + strings.Repeat(`{"b":",["},`, maxListEntries-1) + "0],"
	all := strings.Repeat(full, maxFileEntries/maxListEntries)
	for data, want := range map[string]string{
		"{" + all + `"c":[]}`:                            "",
		"{" + all + `"c":[0]}`:                           "in total",
		"{" + strings.Replace(full, "[", "[0,", 1) + "}": "a list has more",
	} {
		if err := checkLists([]byte(data)); (err == nil) != (want == "") ||
			(err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
