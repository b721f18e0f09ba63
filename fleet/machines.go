package fleet

import (
	"bytes"
	"compress/flate"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

// This file finds machine IDs that are in use in several clusters. Each CA enrolls machines by itself, even while its
// parent is unreachable, so it cannot refuse an ID that another CA has given out. Instead, each cluster reports the
// paths of its IDs in a compressed list ("packed"), and the parent compares the lists.

const (
	// The machines are read again no sooner than after rereadAfter, plus rereadEach for each machine.
	rereadAfter, rereadEach = 5 * time.Second, time.Millisecond
	// maxRatio limits how much packed paths may expand, so that no cluster can exhaust the parent's memory.
	maxRatio = 32
)

// MachineIDs keeps the packed list of a CA's machine IDs. It reads the machines only when the list is needed.
type MachineIDs struct {
	table   *rows.Table
	current atomic.Bool // no machine has changed since the last reading

	mu    sync.Mutex // guards the fields below
	paths []byte     // the packed list
	next  time.Time  // of the next reading, at the earliest
}

// WatchMachines returns the IDs of a table's machines.
func WatchMachines(t *rows.Table) *MachineIDs {
	m := &MachineIDs{table: t}
	t.OnChange(func(_ *document.Document, all []rows.Changed) {
		if slices.ContainsFunc(all, func(c rows.Changed) bool { _, is := rows.Machines.Is(c); return is }) {
			m.current.Store(false)
		}
	})
	return m
}

// packed returns the packed list of the paths that should each name only one machine. The list may be slightly stale.
func (m *MachineIDs) packed(now time.Time) []byte {
	m.mu.Lock()
	defer m.mu.Unlock()
	if now.Before(m.next) || m.current.Swap(true) {
		return m.paths
	}
	all := rows.Machines.Find(m.table)
	machines := map[string]int{}
	for _, e := range all {
		if !e.Value.Expired(now) {
			machines[e.Value.Path]++
		}
	}
	maps.DeleteFunc(machines, func(path string, n int) bool { return !namesOneMachine(path, n) })
	m.paths = packPaths(slices.Sorted(maps.Keys(machines)))
	m.next = now.Add(rereadAfter + time.Duration(len(all))*rereadEach)
	return m.paths
}

// namesOneMachine reports whether a path is meant to be unique. A service account's is meant to be shared, and so is
// one outside /machine/ that its own CA has given to several machines.
func namesOneMachine(path string, machines int) bool {
	id, err := trust.ParseID("spiffe://any" + path)
	_, _, isWorkload := id.Workload()
	meantToBeUnique := machines == 1 || strings.HasPrefix(path, "/machine/")
	return err == nil && !isWorkload && meantToBeUnique
}

// packPaths joins paths with newlines and compresses them. It pads the result, so that it never expands by more than
// maxRatio.
func packPaths(paths []string) []byte {
	if len(paths) == 0 {
		return nil
	}
	var out bytes.Buffer
	plain := strings.Join(paths, "\n")
	w, _ := flate.NewWriter(&out, flate.DefaultCompression) // the level is valid, and a buffer takes everything
	_, _ = io.WriteString(w, plain)
	_ = w.Close()
	padding := max(len(plain)/maxRatio+1-out.Len(), 0) // the decompressor stops before the padding
	return append(out.Bytes(), make([]byte, padding)...)
}

// unpackPaths reverses packPaths. It fails if the list expands by more than maxRatio.
func unpackPaths(packed []byte) (string, error) {
	if len(packed) == 0 {
		return "", nil
	}
	most := maxRatio * min(len(packed), 8*maxFleetMachineBytes)
	plain, err := io.ReadAll(io.LimitReader(flate.NewReader(bytes.NewReader(packed)), int64(most)+1))
	if len(plain) > most {
		err = errors.New("the list expands too much")
	}
	return string(plain), err
}

// comparison caches the result of the last comparison of machine IDs.
type comparison struct {
	mu     sync.Mutex
	inputs [sha256.Size]byte // the hash of the lists that were compared
	shared []string
}

// machineList holds the packed paths of one CA.
type machineList struct {
	name   string
	packed []byte
}

// machineProblems reports the IDs that several CAs have given to a machine, and the clusters that were not compared.
func (s *Monitor) machineProblems(now time.Time) (out []health.Finding) {
	state := s.authority.Document().Of(s.domain)
	var lists []machineList
	var omitted []string
	for i := range state.Downstream {
		switch x := &state.Downstream[i]; {
		case !x.Forgotten.IsZero():
		case x.Inventory.Omitted:
			omitted = append(omitted, state.Downstream.Name(x))
		case len(x.Inventory.Machines) > 0:
			lists = append(lists, machineList{state.Downstream.Name(x), x.Inventory.Machines})
		}
	}
	if len(omitted) > 0 {
		out = append(out, health.Found("downstream.uncompared", health.Warning, "this CA",
			"has no room for the machine IDs of %s", text.List(omitted, maxNamed)))
	}
	if len(lists) == 0 {
		return out
	}
	if shared := s.compared.of(append(lists, machineList{"the parent", s.machines.packed(now)})); len(shared) > 0 {
		out = append(out, health.Found("downstream.machine-id", health.Warning, "the fleet",
			"has given one ID to machines in several clusters: %s", text.List(shared, maxNamed)))
	}
	return out
}

// of returns sharedPaths(lists). It compares the lists again only if they have changed.
func (c *comparison) of(lists []machineList) []string {
	sum := sha256.New()
	for _, l := range lists {
		fmt.Fprintf(sum, "%q %d ", l.name, len(l.packed))
		sum.Write(l.packed)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if inputs := [sha256.Size]byte(sum.Sum(nil)); inputs != c.inputs {
		c.inputs = inputs
		c.shared = sharedPaths(lists)
	}
	return c.shared
}

// sharedPaths describes each path that is on more than one list, in order, as in "/machine/a (east, west)".
func sharedPaths(lists []machineList) (out []string) {
	last := map[string]int{} // by path, the index of the last list that has it
	listedBy := map[string][]string{}
	for i, l := range lists {
		plain, _ := unpackPaths(l.packed) // parseInventory has checked it
		for path := range strings.FieldsSeq(plain) {
			if before, seen := last[path]; seen && before != i {
				if listedBy[path] == nil {
					listedBy[path] = []string{lists[before].name}
				}
				listedBy[path] = append(listedBy[path], l.name)
			}
			last[path] = i
		}
	}
	for _, path := range slices.Sorted(maps.Keys(listedBy)) {
		if namesOneMachine(path, 1) { // a cluster's text is shown only if it is a valid path
			out = append(out, fmt.Sprintf("%s (%s)", text.Shorten(path, 200), text.List(listedBy[path], maxNamed)))
		}
	}
	return out
}
