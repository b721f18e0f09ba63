package mesh

import (
	"encoding/json"
	"net/netip"
	"reflect"
	"testing"
)

func TestEachKindOfOutsideKeepsItsWireForm(t *testing.T) {
	for wire, o := range map[string]Outside{
		`{"by":""}`: {},
		`{"by":"a/b","cluster":"c","namespace":"n","asDialed":true,"provider":"p.test"}`: {
			Kind: ByAddress, By: "a/b", Cluster: "c", Namespace: "n", AsDialed: true, Provider: "p.test",
		},
		`{"by":"","host":"h.test"}`:                      {Kind: ByHost, Name: "h.test"},
		`{"by":"","resolved":"h.test","takesPort":true}`: {Kind: ByResolvedAddress, Name: "h.test", TakesPort: true},
		`{"by":"","host":"h.test","resolved":"h.test"}`:  {Kind: ByHostOrResolvedAddress, Name: "h.test"},
		`{"by":"","wildcard":"*.h.test"}`:                {Kind: ByWildcard, Name: "*.h.test"},
		`{"by":"","subnet":"192.0.2.0/24","asDialed":true}`: {
			Kind: BySubnet, Subnet: netip.MustParsePrefix("192.0.2.0/24"), AsDialed: true,
		},
		`{"by":"","tlsOnly":"*"}`:       {Kind: RefusePlaintext, Name: AnyHost},
		`{"by":"","registryOnly":true}`: {Kind: RegistryOnly},
		`{"by":"","allowAny":true,"labels":{"a":"\u003c","b":"","c":"3"}}`: {
			Kind: AllowAny, Labels: map[string]string{"c": "3", "b": "", "a": "<"},
		},
	} {
		if got, err := json.Marshal(&o); err != nil || string(got) != wire {
			t.Errorf("%+v is written as %s, %v; want %s", o, got, err, wire)
		}
		var got Outside
		if err := json.Unmarshal([]byte(wire), &got); err != nil || !reflect.DeepEqual(got, o) {
			t.Errorf("%s is read as %+v, %v; want %+v", wire, got, err, o)
		}
	}
}

func TestOutsideIgnoresTheFieldsOfALaterRelease(t *testing.T) {
	var got Outside
	if err := json.Unmarshal([]byte(`{"host":"h.test","later":1}`), &got); err != nil || got.Kind != ByHost {
		t.Errorf("got %+v, %v", got, err)
	}
}
