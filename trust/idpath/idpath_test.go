package idpath

import (
	"regexp"
	"slices"
	"testing"
)

// The reference is the form of the regular expressions that Envoy gets.
func TestOwnersAreThoseThatEnvoyMatches(t *testing.T) {
	names := []string{"ns", "sa", "a", "b"}
	matchers := map[Owner]*regexp.Regexp{}
	for _, namespace := range names {
		matchers[Owner{Namespace: namespace}] = regexp.MustCompile("/ns/" + namespace + "/")
		for _, account := range names {
			matchers[Owner{namespace, account}] = regexp.MustCompile("/ns/" + namespace + "/(.+/|)sa/" + account + "(/.+)?$")
		}
	}
	var visit func(path string, depth int)
	visit = func(path string, depth int) {
		got := slices.Collect(Owners(path))
		for o, matcher := range matchers {
			want := matcher.MatchString(path)
			if slices.Contains(got, o) != want {
				t.Fatalf("%s stands for %s: got %t", path, o, !want)
			}
			if o.Account != "" && HasAccount(path, o.Namespace, o.Account) != want {
				t.Fatalf("%s has %s: got %t", path, o, !want)
			}
		}
		for _, name := range names {
			if depth > 0 {
				visit(path+"/"+name, depth-1)
			}
		}
	}
	visit("", 7)
}

func TestAmbiguous(t *testing.T) {
	for path, want := range map[string]Owner{
		"/shop/web": {}, "/ns/shop/sa/web": {}, "/ns/shop/sa/web/1": {}, "/ns/shop/vm": {}, "/dns/ns/a": {}, "/sa/db": {},
		"/shop/ns/pay/sa/api":   {"pay", "api"},
		"/ns/ns/pay/x":          {Namespace: "pay"},
		"/ns/shop/sa/web/sa/db": {"shop", "db"},
		"/ns/shop/vm/sa/db":     {"shop", "db"},
	} {
		if got, found := Ambiguous(path); got != want || found != (want != Owner{}) {
			t.Errorf("%s: got %#v, %t", path, got, found)
		}
	}
}
