package simulation

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"os"
	"slices"
	"time"

	"github.com/chancery-project/chancery/test/simulation/world"
)

// volume is the name of the source that pods without a Secret load.
const volume = ""

// podSources follows what a site's pods can load: its Secrets, and the roots in a volume.
type podSources struct {
	versions map[string][]version // by the Secret's name, oldest first
	mounted  map[string]*world.Secret
	unknown  map[string]time.Time // when the servers last could not tell what a Secret has

	troubled map[*world.Host]time.Time // when a replica last had a fault
	rootsPEM []byte
}

// version is what a source has had from a time on.
type version struct {
	*world.Secret
	since time.Time
}

// current returns what a new pod would load from a source, or nil.
func (x *podSources) current(name string) *world.Secret {
	if all := x.versions[name]; len(all) > 0 {
		return all[len(all)-1].Secret
	}
	return nil
}

// between returns the versions that a source has had at any time in a range.
func (x *podSources) between(name string, from, to time.Time) (found []version) {
	all := x.versions[name]
	for i, v := range all {
		if v.Secret != nil && !v.since.After(to) && (i == len(all)-1 || all[i+1].since.After(from)) {
			found = append(found, v)
		}
	}
	return found
}

func (x *podSources) record(name string, now *world.Secret) {
	if now != x.current(name) {
		x.versions[name] = append(x.versions[name], version{now, time.Now()})
	}
}

// load returns what a container gets at its start. A running pod gets a changed Secret only after the kubelet's delay.
func (x *podSources) load(o *world.Owner, p *world.Pod) *world.Secret {
	if p.Loaded == nil || o.Secret == volume {
		return x.current(o.Secret)
	}
	index := func(s *world.Secret) int {
		return slices.IndexFunc(x.versions[o.Secret], func(v version) bool { return v.Secret == s })
	}
	if mounted := x.mounted[o.Secret]; mounted != nil && index(mounted) > index(p.Loaded) {
		return mounted
	}
	return p.Loaded
}

// followSources records what a site's sources have now. A volume has the roots of the replica that has been healthy for
// the longest time, as a node agent leaves the others.
func (s *sim) followSources(c *site) {
	x := &c.pods.sources
	if x.versions == nil {
		*x = podSources{
			versions: map[string][]version{}, mounted: map[string]*world.Secret{}, unknown: map[string]time.Time{},
			troubled: map[*world.Host]time.Time{},
		}
	}
	for _, cert := range c.certificates() {
		x.record(cert.Name, cert.Stored)
		x.mounted[cert.Name] = cert.Mounted
		recreated := len(x.versions[cert.Name]) > 1 && time.Since(cert.Created) < deliveryLag
		if cert.Forgotten || (cert.Stored == nil && len(x.versions[cert.Name]) > 0) || recreated || cert.Stalled ||
			c.certManager.Unreachable.Get() != world.Working || c.certManager.Down.Get() != world.Working {
			x.unknown[cert.Name] = time.Now()
		}
	}
	best := c.Replicas[0]
	for _, r := range c.Replicas {
		affects := func(f *fault) bool { return f.host == r.Host || f.stranded == r.Host }
		if !r.Running() || slices.ContainsFunc(s.faults, affects) {
			x.troubled[r.Host] = time.Now()
		}
		if x.troubled[r.Host].Before(x.troubled[best.Host]) {
			best = r
		}
	}
	data, err := os.ReadFile(best.Path("roots.pem"))
	if err != nil || !best.Running() || bytes.Equal(data, x.rootsPEM) {
		return
	}
	x.rootsPEM = data
	roots := new(world.Secret)
	for block, rest := pem.Decode(data); block != nil; block, rest = pem.Decode(rest) {
		root, err := x509.ParseCertificate(block.Bytes)
		s.Check(err)
		roots.Roots = append(roots.Roots, root)
	}
	x.record(volume, roots)
}

// rootsOf returns the sorted IDs of the roots that a pod has loaded.
func rootsOf(x *world.Secret) (ids []string) {
	for _, root := range x.Roots {
		addOnce(&ids, idOf(root))
	}
	slices.Sort(ids)
	return ids
}
