package notify

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
)

// ports returns JSON with the same endpoints in each of two ports.
func ports(endpoints ...int) []byte {
	var list []string
	for _, n := range endpoints {
		list = append(list, fmt.Sprintf(`{"address":"10.0.%d.%d","port":8080,"mtls":true}`, n/250, n%250))
	}
	return fmt.Appendf(nil,
		`{"name":"shop/cart","ports":[{"number":80,"endpoints":[%s]},{"number":81,"endpoints":[%[1]s]}]}`,
		strings.Join(list, ","))
}

func TestPatchSizeFollowsTheChange(t *testing.T) {
	for _, size := range []int{3, 10_000} {
		var all []int
		for n := range size {
			all = append(all, n)
		}
		from := ports(all...)
		to := ports(append(all[1:], size)...)
		patch := Diff(from, to)
		if got, err := Patch(from, patch, len(to)); err != nil || !bytes.Equal(got, to) || len(patch) > 100 {
			t.Errorf("%d endpoints: a patch of %d bytes gave %.80s, %v", size, len(patch), got, err)
		}
		if _, err := Patch(from, patch, len(to)-1); err == nil {
			t.Error("the result exceeded the limit")
		}
		if _, err := Patch(bytes.ReplaceAll(from, []byte("8080"), []byte("9090")), patch, len(to)); err == nil {
			t.Error("the patch was applied to another value")
		}
	}
}

func FuzzPatch(f *testing.F) {
	f.Add(ports(1, 2, 3), ports(3, 1))
	f.Add(ports(1), []byte{})
	f.Add([]byte{}, ports(1))
	f.Add(ports(1), []byte("0000\x10\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"))
	f.Add(ports(1), []byte("0000\x11"))
	f.Fuzz(func(t *testing.T, from, to []byte) {
		if got, err := Patch(from, Diff(from, to), len(to)); err != nil || !bytes.Equal(got, to) {
			t.Errorf("got %q, %v", got, err)
		}
		if got, _ := Patch(from, to, 100); len(got) > 100 { // as a patch, it is arbitrary
			t.Errorf("got %d bytes", len(got))
		}
	})
}
