package hostname

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"testing"
)

// Databases store these names, so none may change.
func TestDerivedNamesAreFixed(t *testing.T) {
	digest := func(path string) string { return fmt.Sprintf("::%x", sha256.Sum256([]byte(path)))[:34] }
	longest := "/" + strings.Repeat("a", 56)
	atSegment := "/" + strings.Repeat("a", 21) + longest
	for path, want := range map[string]string{
		"/ns/shop/sa/web": "spiffe:ns:shop:sa:web",
		"/system/node/n1": "spiffe:system:node:n1",
		"/db.example.org": "spiffe:db.example.org",
		"/App":            "spiffe:app" + digest("/App"),
		longest:           "spiffe:" + longest[1:],
		longest + "a":     "spiffe:" + longest[1:23] + digest(longest+"a"),
		atSegment:         "spiffe:" + longest[1:22] + digest(atSegment),
	} {
		if got := Derive(path); got != want {
			t.Errorf("%s: got %s, want %s", path, got, want)
		}
	}
}

func TestADerivedNameIsUniqueAndCannotBeChosen(t *testing.T) {
	long := strings.Repeat("a", 27)
	segments := []string{"a", "A", "a-b", "a.b", "a_b", "b", "system", "1", long, long + "a"}
	paths := []string(nil)
	level := []string{""}
	for range 4 {
		var next []string
		for _, parent := range level {
			for _, s := range segments {
				next = append(next, parent+"/"+s)
			}
		}
		paths = append(paths, next...)
		level = next
	}
	// A path that spells the digest of another.
	paths = append(paths, strings.NewReplacer("spiffe:", "/", "::", "/").Replace(Derive("/A")))
	owners := map[string]string{}
	for _, path := range paths {
		name := Derive(path)
		if other, taken := owners[strings.ToLower(name)]; taken {
			t.Fatalf("%s and %s both get %s", other, path, name)
		}
		owners[strings.ToLower(name)] = path
		_, asHost := Parse(name)
		if len(name) > 63 || asHost == nil || CheckCommonName(name) == nil || strings.HasPrefix(name, "system:") {
			t.Fatalf("%s gets %s, which is too long, a host name, a name to choose or a system user", path, name)
		}
	}
}
