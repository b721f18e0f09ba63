package scope

import (
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"
)

const shop = "{name: shop, idPaths: [/shop], dnsSuffixes: [Shop.example.org.], commonNames: [shop_*, a.b], " +
	"machines: [shop-*], groups: [shop], kubernetesUsers: [sam], kubernetesGroups: [shoppers]}"

func parse(t *testing.T, text string) (*Set, error) {
	var configs []Config
	if err := yaml.UnmarshalStrict([]byte("["+text+"]"), &configs); err != nil {
		t.Fatal(err)
	}
	return Parse(configs, map[string]string{"/admin/alice": "admins", "/machine/ops-1": "viewers"})
}

func TestBoundaries(t *testing.T) {
	set, err := parse(t, shop+", {name: shop2, idPaths: [/shop2], dnsSuffixes: [myshop.example.org], "+
		"commonNames: [shop2_*], machines: [shop2-*], groups: [shop-*], kubernetesGroups: [others]}")
	if err != nil {
		t.Fatal(err)
	}
	s := set.union([]string{"shop"})
	for _, c := range []struct {
		has     func(string) bool
		in, out string
	}{
		{s.hasPath, "/shop /shop/a/b /machine/shop-1", "/shop2 /Shop /a/shop /machine /machine/shop-1/a /machine/shop"},
		{s.hasDNSName, "shop.example.org *.shop.example.org", "*.example.org myshop.example.org shop.example.org.x"},
		{s.hasCommonName, "shop_a a.b DB.shop.example.org", "shop shop2 shop_a.org shop_a@org a.b.c x@a.shop.example.org"},
		{s.HasMachine, "shop-1", "shop shop2-1 myshop-1"},
		{s.HasGroup, "shop", "shop2 shop-eu"},
	} {
		for _, value := range strings.Fields(c.in + " " + c.out) {
			if want := slices.Contains(strings.Fields(c.in), value); c.has(value) != want {
				t.Errorf("the scope has %s: got %t", value, !want)
			}
		}
	}
	if got := set.OfUser("sam", []string{"others"}); !slices.Equal(got, []string{"shop", "shop2"}) {
		t.Errorf("sam has the scopes %v", got)
	}
	if got := set.OfUser("shoppers", []string{"sam"}); got != nil {
		t.Errorf("a user with a group's name has the scopes %v", got)
	}
}

func TestInvalidScopes(t *testing.T) {
	const b = "name: b, idPaths: [/b], "
	for other, want := range map[string]string{
		"idPaths: [/b]":                         "invalid name",
		"name: b":                               "idPaths is required",
		"name: shop, idPaths: [/b]":             "already in use",
		"name: b, idPaths: [/]":                 "not a path",
		"name: b, idPaths: ['']":                "not a path",
		"name: b, idPaths: [b/c]":               "not a path",
		"name: b, idPaths: [/b/*]":              "not a path",
		"name: b, idPaths: [/chancery]":         "reserved",
		"name: b, idPaths: [/machine]":          "list those in machines",
		"name: b, idPaths: [/admin]":            "/admin/alice, which is listed in admins",
		"name: b, idPaths: [/shop/pay]":         "also in scope shop",
		b + "machines: [ops-*]":                 "listed in viewers",
		b + "admins: [spiffe://td/shop/ci]":     "the admins of scope b",
		b + "admins: [spiffe://td/b/ci]":        "the admins of scope b",
		b + "admins: [spiffe://td/chancery/a]":  "reserved",
		b + "admins: [bob]":                     "admins: ",
		b + "kubernetesUsers: ['']":             "empty",
		b + "machines: ['*']":                   "nor a prefix",
		b + "machines: [b*]":                    "nor a prefix",
		b + "commonNames: [b.c_*]":              "nor a prefix",
		b + "dnsSuffixes: ['*.b.org']":          "wildcard",
		b + "dnsSuffixes: [example.org]":        "also in scope shop",
		b + "dnsSuffixes: [shop_b]":             "invalid",
		b + "commonNames: [a.shop.example.org]": "also in scope shop",
		b + "commonNames: [SHOP_b]":             "also in scope shop",
		b + "machines: [shop-eu-*]":             "also in scope shop",
		b + "groups: [shop]":                    "also in scope shop",

		b + "groups: [" + strings.Repeat("g,", maxValues+1) + "]": "the limit is",
	} {
		if _, err := parse(t, shop+", {"+other+"}"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", other, err, want)
		}
	}
}

func TestScopesAreFew(t *testing.T) {
	if _, err := Parse(make([]Config, maxScopes+1), nil); err == nil || !strings.Contains(err.Error(), "the limit is") {
		t.Errorf("got %v", err)
	}
}
