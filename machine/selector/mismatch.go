package selector

import (
	"cmp"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/text"
)

// maxShown limits each side of a mismatch. A process chooses the name of its binary.
const maxShown = 100

// Mismatch is the first selector of a set that a process does not match.
type Mismatch struct {
	Set    int    // the index of the set
	Wanted string // the selector
	Actual string // what the process has instead, such as "user:web" or "no unit"

	matched  int // the number of selectors before it in the set
	distance int // the edit distance from Wanted to Actual
}

// Mismatches explains why the process matches none of the sets, starting with the set that it misses most narrowly. It
// reads only the properties that Matches reads, so it makes the agent hash no binary and query no container engine.
func (p *Process) Mismatches(sets []Set) (all []Mismatch) {
	accounts := map[string]string{} // the process's user and groups by selector type, so that they are looked up once
	for i, set := range sets {
		at := slices.IndexFunc(set, func(s Selector) bool {
			ok, err := p.matches(s, set)
			return !ok && err == nil
		})
		if at < 0 {
			continue
		}
		s := set[at]
		actual, known := accounts[s.Type]
		if !known {
			actual = p.actual(s, set)
		}
		if s.Type == User || s.Type == Group {
			accounts[s.Type] = actual
		}
		m := Mismatch{Set: i, Wanted: text.Shorten(s.String(), maxShown), Actual: text.Shorten(actual, maxShown)}
		m.matched = at
		m.distance = text.Distance(m.Wanted, m.Actual)
		all = append(all, m)
	}
	slices.SortStableFunc(all, func(a, b Mismatch) int { return cmp.Or(b.matched-a.matched, a.distance-b.distance) })
	return all
}

// Describe returns the process's user, unit and binary as selectors, as far as they are known.
func (p *Process) Describe() string {
	known := []string{p.userSelector()}
	if unit, _ := p.unit(); unit != "" {
		known = append(known, text.Shorten(Unit+":"+unit, maxShown))
	}
	if b, err := p.binary(); err == nil {
		known = append(known, text.Shorten(Path+":"+b.name, maxShown))
	}
	return strings.Join(known, ", ")
}

func (p *Process) userSelector() string {
	uid := decimal(p.peer.UID)
	if name, _ := userByUID.get(uid); name != "" {
		return User + ":" + name
	}
	return UID + ":" + uid
}

// actual returns the process's side of a selector that it does not match. Errors are ignored, because the comparison
// has just read the property without one.
func (p *Process) actual(s Selector, set Set) string {
	switch s.Type {
	case UID:
		return UID + ":" + decimal(p.peer.UID)
	case User:
		return p.userSelector()
	case GID, Group:
		return p.groupSelectors(s.Type)
	case Unit:
		if unit, _ := p.unit(); unit != "" {
			return Unit + ":" + unit
		}
		return "no unit"
	case Path:
		b, _ := p.binary()
		if b.name == s.Value {
			return "another file of that name"
		}
		return Path + ":" + b.name
	case SHA256:
		hash, _ := p.hash()
		return SHA256 + ":" + hash
	}
	return p.actualContainer(s, set)
}

// groupSelectors lists the process's groups, by name for the type Group.
func (p *Process) groupSelectors(kind string) string {
	const most = 10 // more would not be shown
	primary := decimal(p.peer.GID)
	others, _ := p.groups()
	others = slices.DeleteFunc(slices.Clone(others), func(gid string) bool { return gid == primary })
	gids := append([]string{primary}, others...)
	var all []string
	for _, gid := range gids[:min(len(gids), most)] {
		one := GID + ":" + gid
		if kind == Group {
			if name, _ := groupByGID.get(gid); name != "" {
				one = Group + ":" + name
			}
		}
		all = append(all, one)
	}
	if len(gids) > most {
		all = append(all, "...")
	}
	return strings.Join(all, " ")
}

// actualContainer does the work of actual for a container selector. It follows the order of matchesContainer.
func (p *Process) actualContainer(s Selector, set Set) string {
	at, _ := p.placement()
	if at.id == "" {
		return "no container"
	}
	if owner, _ := ownerOf(set); owner != at.owner {
		return ContainerOwner + ":" + at.owner
	}
	c, _ := p.container()
	if c == nil {
		return "no container that an engine confirms"
	}
	switch s.Type {
	case ContainerName:
		return ContainerName + ":" + c.name
	case ContainerImage:
		return ContainerImage + ":" + c.image
	case ContainerLabel:
		key, _, _ := strings.Cut(s.Value, "=")
		if value, ok := c.labels[key]; ok {
			return ContainerLabel + ":" + key + "=" + value
		}
		return "no label " + key
	}
	digests, _ := c.digests()
	return ContainerDigest + ":" + strings.Join(digests, " ")
}
