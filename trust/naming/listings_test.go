package naming

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"unsafe"

	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/trust"
)

func ip(n int) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, 0, byte(n)}) }

func podAt(namespace, name string, n int) *Pod {
	return &Pod{Namespace: namespace, Name: name, Account: name, UID: UIDOf(name), Addresses: [2]netip.Addr{ip(n)}}
}

func TestEndpointsOfAServiceWithoutASelector(t *testing.T) {
	activator := PodRef{"serving", "activator", UIDOf("activator")}
	v6 := netip.MustParseAddr("fd00::1")
	api := podAt("shop", "api", 1)
	api.Addresses[1] = v6
	host := podAt("shop", "host", 3)
	host.HostNetwork = true
	job := podAt("shop", "job", 2) // the activator now has its address
	job.Ended = true
	anonymous := podAt("serving", "anonymous", 4)
	anonymous.UID = 0
	for _, c := range []struct {
		name     string
		endpoint Endpoint
		want     string
	}{
		{"a reference", Endpoint{ip(2), activator}, "td/ns/serving/sa/activator"},
		{"another address", Endpoint{ip(1), activator}, ""},
		{"another UID", Endpoint{ip(2), PodRef{"serving", "activator", UIDOf("former")}}, ""},
		{"no UID", Endpoint{ip(2), PodRef{"serving", "activator", 0}}, ""},
		{"no UID on either side", Endpoint{ip(4), PodRef{"serving", "anonymous", 0}}, ""},
		{"another namespace", Endpoint{ip(2), PodRef{"other", "activator", activator.UID}}, ""},
		{"an address", Endpoint{Address: ip(1)}, "td/ns/shop/sa/api"},
		{"a second address", Endpoint{Address: v6}, "td/ns/shop/sa/api"},
		{"an address of a finished pod, now in another namespace", Endpoint{Address: ip(2)}, ""},
		{"an address with only a namespace", Endpoint{ip(2), PodRef{Namespace: "serving"}}, ""},
		{"a node's address", Endpoint{Address: ip(3)}, ""},
		{"no address", Endpoint{}, ""},
	} {
		for service, wanted := range map[Service]string{{}: c.want, {Selector: "a=b"}: "", {External: true}: ""} {
			service.Namespace = "shop"
			service.Name = "s"
			slice := &Slice{Namespace: "shop", Name: "s", Service: "s", Endpoints: []Endpoint{c.endpoint}}
			objects := []Object{&service, slice, api, host, job, anonymous, podAt("serving", "activator", 2)}
			for range 2 {
				e, east := open(t, nil)
				for _, o := range objects {
					east.Put(o)
				}
				if got := allowed(e, "shop/s"); got != wanted {
					t.Errorf("%s, for %+v: %q, want %q", c.name, service, got, wanted)
				}
				why := e.Why("shop/s")
				explained := strings.Contains(fmt.Sprint(why.Problems), "adds no identity")
				if plain := service.Selector == "" && !service.External; explained != (plain && wanted == "") {
					t.Errorf("%s, for %+v: %+v", c.name, service, why)
				}
				if wanted != "" && !strings.Contains(fmt.Sprint(why.Identities), " is pod ") {
					t.Errorf("%s: no reason in %+v", c.name, why)
				}
				slices.Reverse(objects)
			}
		}
	}
}

// After any changes, the engine lists what the rules say about the current objects, and in the end it holds nothing.
func TestEndpointsFollowChanges(t *testing.T) {
	r := testenv.Rand(t)
	e, east := open(t, func(c *Config) {
		c.Identities = revoking{is: func(trust.ID) bool { return true }} // no grace periods
	})
	pods := map[Key]*Pod{}
	service := &Service{Namespace: "a", Name: "s"}
	slice := &Slice{Namespace: "a", Name: "s", Service: "s"}
	anyPod := func() *Pod {
		p := podAt([]string{"a", "b"}[r.IntN(2)], fmt.Sprint("p", r.IntN(3)), r.IntN(3))
		p.UID = UID(r.IntN(3))
		p.Account = fmt.Sprint("sa", r.IntN(3))
		p.HostNetwork = r.IntN(4) == 0
		return p
	}
	east.Put(service)
	for step := range 5000 {
		switch p := anyPod(); r.IntN(6) {
		case 0:
			delete(pods, p.Key())
			east.Drop(p.Key())
		case 1:
			service = &Service{Namespace: "a", Name: "s", Selector: []Labels{"", "", "x=y"}[r.IntN(3)]}
			east.Put(service)
		case 2:
			slice = &Slice{Namespace: "a", Name: "s", Service: "s", Endpoints: []Endpoint{
				{Address: ip(r.IntN(3))}, {Address: ip(r.IntN(3))}, {p.Addresses[0], PodRef{"b", p.Name, p.UID}},
			}[r.IntN(3):]}
			east.Put(slice)
		default:
			pods[p.Key()] = p
			east.Put(p)
		}
		var ids []string
		for _, p := range pods {
			for _, x := range slice.Endpoints {
				bare := x.Pod == PodRef{} && p.Namespace == "a" && !p.HostNetwork
				named := x.Pod == PodRef{p.Namespace, p.Name, p.UID} && p.UID != 0
				if service.Selector == "" && x.Address == p.Addresses[0] && (bare || named) {
					ids = append(ids, "td/ns/"+p.Namespace+"/sa/"+p.Account)
				}
			}
		}
		slices.Sort(ids)
		if got, want := allowed(e, "a/s"), strings.Join(slices.Compact(ids), " "); got != want {
			t.Fatalf("step %d: %q, want %q", step, got, want)
		}
	}
	for _, kind := range Kinds {
		east.Replace(kind, nil)
	}
	if n := len(east.listed) + len(east.spaces) + len(e.services); n > 0 {
		t.Errorf("%d entries remain", n)
	}
}

func TestAPodStaysSmall(t *testing.T) {
	if size := unsafe.Sizeof(pod{}); size > 80 {
		t.Errorf("a pod takes %d bytes", size)
	}
}
