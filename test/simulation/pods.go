package simulation

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/chancery-project/chancery/test/simulation/world"
)

// This file has the steps about pods that ask for restarts. pod_sources.go has what they load, and pod_checks.go and
// eviction_checks.go have the checks.

// The group restarts of each site's config.
const (
	maxRestarts    = 2
	restartTimeout = 90 * time.Second
)

// podCluster is a site's model of pods, with what the checks remember of it.
type podCluster struct {
	*world.Pods
	sources podSources

	exempt   map[*world.Pod]bool        // it may reject its peers, because a rotation was allowed to leave it behind
	touched  map[*world.Owner]time.Time // when a step last changed it
	hindered map[*world.Owner]time.Time // when its pods last could not have been restarted
	blind    time.Time                  // when the servers last may not have worked, or not have seen the cluster
	steered  time.Time                  // when the operator last resumed, turned or overrode a rotation
	checked  int                        // counts the evictions that were checked
	open     []*restarting
}

// hasRestarts leaves out the default seeds, as hasSecrets does. Half of these seeds have Secrets.
func hasRestarts(seed uint64) bool { return seed > 8 && seed%6 < 2 }

// askingOwners are the owners whose pods Chancery may restart.
var askingOwners = []string{"api", "db", "edge"}

// guests are the kinds of owner that add-pods creates in a namespace that asks. None of their pods may be evicted.
var guests = map[string]world.Owner{
	"bare": {Replicas: 1, Annotation: "restart"}, "job": {Kind: "Job", Replicas: 2, Annotation: "restart"},
	"sole": {Kind: "Deployment", Replicas: 1}, "daemon": {Kind: "DaemonSet", Replicas: 2},
	"cache": {Kind: "Deployment", Replicas: 2, EmptyDir: true},
}

// addPods gives a site a cluster with pods. Without cert-manager, all of them have volumes.
func (c *site) addPods() {
	m := &world.Pods{Namespaces: map[string]string{"shop": "restart"}, Owners: []*world.Owner{
		{Namespace: "shop", Name: "api", Kind: "Deployment", Replicas: 2, Secret: "hook"},
		{Namespace: "shop", Name: "db", Kind: "StatefulSet", Replicas: 2, Secret: "db", Budget: true},
		{Namespace: "shop", Name: "legacy", Kind: "Deployment", Replicas: 2, Secret: "db", Annotation: "none"},
		{Namespace: "canary", Name: "edge", Kind: "Deployment", Replicas: 1, Annotation: "restart", EmptyDir: true},
		{Namespace: "canary", Name: "quiet", Kind: "Deployment", Replicas: 2, Secret: "gate"},
	}}
	for _, o := range m.Owners {
		if c.certManager == nil {
			o.Secret = ""
		}
	}
	c.pods = &podCluster{
		Pods: m, exempt: map[*world.Pod]bool{}, touched: map[*world.Owner]time.Time{},
		hindered: map[*world.Owner]time.Time{},
	}
	c.UsePods(m)
	c.Config["restarts"] = fmt.Sprintf("{maxConcurrent: %d, timeout: %s}", maxRestarts, restartTimeout)
}

// podSteps chooses the steps about pods. It has a random stream of its own.
type podSteps struct{ *rand.Rand }

func (x podSteps) next(s *sim) (steps []Step) {
	if !s.layout.Restarts || x.IntN(2) == 0 {
		return nil
	}
	at := pick(x.Rand, append(s.family(), s.site("main"))...).Name
	one := at + " " + pick(x.Rand, askingOwners...)
	lasting := " " + pick(x.Rand, "20s", "2m", "5m")
	cause := pick(x.Rand, "budget", "broken", "broken", "late", "slow", "opt-out")
	hinder := "hinder-pods " + one + " " + cause + lasting
	return []Step{strings.Fields(pick(x.Rand,
		"pods "+one+" "+pick(x.Rand, "crash", "crash", "delete", "2", "3"), hinder, hinder,
		"add-pods "+at+" "+pick(x.Rand, "bare", "job", "sole", "daemon", "cache")+lasting,
		"fail-pods "+at+" "+pick(x.Rand, "lagging", "unreachable")+lasting,
		"await-eviction "+at+" 1m", "await-eviction "+at+" 1m",
	))}
}

func podOperations() []operation {
	return []operation{
		{"pods", "<ca> <owner> <crash|delete|replicas>", "", atPods((*sim).changePods)},
		{"hinder-pods", "<ca> <owner> <budget|broken|late|slow|opt-out> <duration>", "", atPods((*sim).hinderPods)},
		{"add-pods", "<ca> <bare|job|sole|daemon|cache> <duration>", "", atPods((*sim).addGuest)},
		{"fail-pods", "<ca> <lagging|unreachable> <duration>", "", atPods((*sim).failPods)},
		{"await-eviction", "<ca> <limit>", "", atPods((*sim).awaitEviction)},
		{"evicted", "<ca> <owner> <count>", "", atPods((*sim).evicted)},
		{"pods-current", "<ca>", "", atPods((*sim).podsCurrent)},
		{"gate-names", "<ca> <owner>", "", atPods((*sim).gateNames)},
	}
}

// atPods is like at, for a site with pods.
func atPods(do func(*sim, *site, []string) bool) func(*sim, []string) bool {
	return at(func(s *sim, c *site, args []string) bool { return c.pods != nil && do(s, c, args) })
}

// edit changes an owner, and reports whether there is one of that name.
func (k *podCluster) edit(name string, change func(*world.Owner)) (found bool) {
	k.Do(func() {
		for _, o := range k.Owners {
			if o.Name == name {
				change(o)
				k.touched[o], found = time.Now(), true
			}
		}
	})
	return found
}

// changePods crashes or deletes an owner's oldest pod, or scales it.
func (s *sim) changePods(c *site, args []string) bool {
	return c.pods.edit(args[0], func(o *world.Owner) {
		switch n, err := strconv.Atoi(args[1]); {
		case err == nil:
			o.Replicas = n
		case len(o.Live()) == 0:
		case args[1] == "crash":
			o.Live()[0].Crash()
		default:
			o.Live()[0].Deleted = time.Now()
		}
	})
}

// hinderPods makes an owner's restarts slow or impossible for a time. That excuses nothing for other owners.
func (s *sim) hinderPods(c *site, args []string) bool {
	annotation := "none"
	set := func(on bool) bool {
		return c.pods.edit(args[0], func(o *world.Owner) {
			flags := map[string]*bool{"budget": &o.Blocked, "broken": &o.Broken, "late": &o.Late, "slow": &o.Slow}
			if flag := flags[args[1]]; flag != nil {
				*flag = on
			} else {
				o.Annotation, annotation = annotation, o.Annotation
			}
		})
	}
	name := args[1] + " " + args[0] + " at " + c.Name
	return !s.suffers(name) && set(true) && s.begin(&fault{name: name, site: c, end: func() { set(false) }}, args[2])
}

// addGuest runs one of the guests for a time.
func (s *sim) addGuest(c *site, args []string) bool {
	o, known := guests[args[0]]
	name := "pods " + args[0] + " at " + c.Name
	if !known || s.suffers(name) {
		return false
	}
	k := c.pods
	o.Namespace, o.Name = "shop", args[0]
	k.Do(func() { k.Owners = append(k.Owners, &o) })
	end := func() {
		k.Do(func() { k.Owners = slices.DeleteFunc(k.Owners, func(other *world.Owner) bool { return other == &o }) })
	}
	return s.begin(&fault{name: name, site: c, end: end}, args[1])
}

func (s *sim) failPods(c *site, args []string) bool {
	sw := cmp.Or(map[string]*world.Switch{"lagging": &c.pods.Lagging}[args[0]], &c.pods.Unreachable)
	if sw.Get() != world.Working {
		return false
	}
	sw.Set(world.Refusing)
	end := func() { sw.Set(world.Working) }
	return s.begin(&fault{name: "pods " + args[0] + " at " + c.Name, site: c, end: end}, args[1])
}

// awaitEviction waits until a rotation evicts a pod, so that the next step meets a restart.
func (s *sim) awaitEviction(c *site, args []string) bool {
	before := c.pods.checked
	if s.refresh(c) && c.rotation.Rotation != nil {
		end := time.Now().Add(s.duration(args[0]))
		for c.pods.checked == before && time.Now().Before(end) && !s.failed() {
			s.wait(time.Second)
		}
	}
	return c.pods.checked > before
}

// evicted only looks: it reports whether an owner has had a number of evictions in the whole run.
func (s *sim) evicted(c *site, args []string) bool {
	n := 0
	c.pods.Do(func() {
		for _, e := range c.pods.Evictions {
			if e.Owner.Name == args[0] {
				n++
			}
		}
	})
	s.say("  %s has had %d evictions", args[0], n)
	return strconv.Itoa(n) == args[1]
}

// podsCurrent only looks: it reports whether each pod that asks serves, with exactly the site's roots, and with no
// certificate that is invalid.
func (s *sim) podsCurrent(c *site, _ []string) bool {
	roots, current := s.roots(c)
	slices.Sort(roots.all)
	c.pods.each(func(o *world.Owner, p *world.Pod) {
		valid := p.Serves() && (p.Loaded.Chain == nil || world.Valid(p.Loaded.Chain[0]))
		if c.pods.asks(o) && (!valid || !slices.Equal(rootsOf(p.Loaded), roots.all)) {
			s.say("  pod %s is not ready, has an invalid certificate, or lacks the roots %.6s", p.Name, roots.all)
			current = false
		}
	})
	return current
}

// gateNames only looks: it reports whether the gate restarts waits for an owner.
func (s *sim) gateNames(c *site, args []string) bool {
	if !s.refresh(c) || c.rotation.Rotation == nil {
		return false
	}
	s.say("  %s", c.rotation.Rotation)
	return slices.ContainsFunc(c.rotation.Rotation.closed(), func(g gate) bool {
		return g.Name == "restarts" && strings.Contains(strings.Join(g.Waiting, "\n"), "/"+args[0])
	})
}

// each calls f for the pods that are not being deleted.
func (k *podCluster) each(f func(*world.Owner, *world.Pod)) {
	k.Do(func() {
		for _, o := range k.Owners {
			for _, p := range o.Live() {
				f(o, p)
			}
		}
	})
}

// asks reports whether an owner's pods, or their namespace for them, ask for restarts.
func (k *podCluster) asks(o *world.Owner) bool {
	return cmp.Or(o.Annotation, k.Namespaces[o.Namespace]) == "restart"
}

// mayEvict reports whether the manual lets Chancery evict an owner's pods.
func (k *podCluster) mayEvict(o *world.Owner) bool {
	needsConsent := o.Replicas == 1 || o.Kind == "DaemonSet" || o.EmptyDir
	return k.asks(o) && o.Kind != "" && o.Kind != "Job" && (!needsConsent || o.Annotation == "restart")
}
