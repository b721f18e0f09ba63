package statusrecord

import (
	"encoding/hex"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord/migrate"
)

// plainRecord returns a record of version 2 as 0.8.0 has encoded it, without its MAC.
func plainRecord() []byte {
	return must(hex.DecodeString(strings.Join(strings.Fields(string(must(os.ReadFile("testdata/version2.hex")))), "")))
}

func TestVersion2IsReadWholeAndWrittenAsVersion4(t *testing.T) {
	want := sample()
	e := &want.Evidence
	for _, f := range e.textFields() {
		*f.value = "of " + f.name
	}
	e.Clients = "" // it is newer than the recording
	e.unknown = []field{{"ztunnel domain", "of ztunnel domain"}}
	e.Verifiers = []VerifierCount{{"", 1, nil}, {"envoy/1.40", 2, []string{"a", "b"}}}
	e.Sample[0].Why = NeedsAction + e.Sample[0].Why
	e.Sample[1].Why += " [exited]"
	e.Sample[1].Reason = wait.OnlyExited

	s := newSealer(t)
	got := must(decode(append(plainRecord(), s.MAC(bound(td, "a", plainRecord()))...), s, td, "a"))
	if !reflect.DeepEqual(*got, want) || !got.Stopped() || got.Evidence.Sample[0].Cause() != wait.NeedsAction {
		t.Errorf("got %+v, want %+v", *got, want)
	}
	if data := must(got.encode(s, td)); data[0] != 4 || !reflect.DeepEqual(*must(decode(data, s, td, "a")), want) {
		t.Errorf("it is written as %x", data)
	}
}

func TestVersion3HasAPackedList(t *testing.T) {
	s := newSealer(t)
	n := Record{Replica: "a", Seen: sample().Seen}
	start := len(must(n.encode(s, td))) - macBytes - 3 // of the count of fields, the packing's flag and the plain list
	n.Share(pack(issued(100, 1), serialKey, 1<<20))
	data := must(n.encode(s, td))
	body := slices.Delete(data[:len(data)-macBytes], start, start+2)
	body[0] = migrate.PackedVersion
	got := must(decode(append(body, s.MAC(bound(td, "a", body))...), s, td, "a"))
	if got.packing() == nil || !slices.Equal(got.Revoked, n.Revoked) {
		t.Errorf("got %d of %d certificates", len(got.Revoked), len(n.Revoked))
	}
}
