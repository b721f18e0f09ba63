package consumers

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/fnv"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/text"
)

// maxDescription is the longest name of a consumer that servers accept.
const maxDescription = 200

// row is the stored record of one consumer.
type row struct {
	UID    uint32 `json:"uid"`
	PID    int32  `json:"pid"`
	Start  uint64 `json:"start"`
	Boot   string `json:"boot,omitempty"` // the machine's boot ID
	Count  int    `json:"count"`          // number of processes, if several were merged
	API    string `json:"api"`
	Node   string `json:"node,omitempty"`
	Pod    string `json:"pod,omitempty"` // in node mode
	PodUID string `json:"podUID,omitempty"`
	For    string `json:"for,omitempty"` // the workload, if the process is a broker
	// InMemory is set if the process does not export its keys. It names the PID namespace in which PID is valid.
	InMemory string      `json:"inMemory,omitempty"`
	SVIDs    []handed    `json:"svids"` // in the order served
	Contexts []trusts    `json:"contexts,omitempty"`
	Rejected []rejection `json:"rejected,omitempty"`

	dir directory // zero unless the process writes files
}

// rejection is a NACK, with the consumer's error message, that no later ACK has superseded.
type rejection struct {
	Name    string `json:"name"`
	Message string `json:"words"`

	stray time.Time // since when no stream uses the name; zero while one does
}

// handed is an SVID that was served and not yet replaced.
type handed struct {
	Name     string    `json:"name"`
	Version  string    `json:"version"`
	Issuer   hexBytes  `json:"issuer"`
	Serial   string    `json:"serial"`
	NotAfter time.Time `json:"notAfter"`
	Acked    bool      `json:"acked,omitempty"`

	number uint64        // its place in the order of entry (see progress); 0 if it was loaded from the file
	expiry time.Duration // its expiry on the table's monotonic clock

	lifetime time.Duration // 0 if it was loaded from the file
}

// trusts is a local validation context that a consumer has.
type trusts struct {
	Name       string `json:"name"`
	Generation uint64 `json:"generation"`

	stray time.Time // since when no stream subscribes to it; zero while one does
}

// hexBytes is encoded as hex in JSON.
type hexBytes []byte

// MarshalText implements encoding.TextMarshaler.
func (b hexBytes) MarshalText() ([]byte, error) { return []byte(hex.EncodeToString(b)), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (b *hexBytes) UnmarshalText(text []byte) (err error) {
	*b, err = hex.DecodeString(string(text))
	return err
}

func (b hexBytes) equal(o hexBytes) bool { return bytes.Equal(b, o) }

// find returns the index of an SVID, or -1.
func (r *row) find(name, version string) int {
	return slices.IndexFunc(r.SVIDs, func(h handed) bool { return h.Name == name && h.Version == version })
}

// moment is a time on both the wall clock and a monotonic clock that starts when the table is opened.
type moment struct {
	wall time.Time
	up   time.Duration
}

// expired reports whether an SVID has expired on both clocks, so that a wall clock jump cannot drop it early.
func (h *handed) expired(now moment) bool { return !now.wall.Before(h.NotAfter) && now.up >= h.expiry }

// drop removes expired SVIDs.
func (r *row) drop(now moment) (changed bool) {
	n := len(r.SVIDs)
	r.SVIDs = slices.DeleteFunc(r.SVIDs, func(h handed) bool { return h.expired(now) })
	return len(r.SVIDs) != n
}

// generation returns the lowest bundle generation that the consumer has acknowledged across its validation contexts, or
// 0 if that is unknown. Any outstanding NACK makes it unknown: given a certificate and a validation context that do not
// fit together, Envoy acknowledges the first to arrive and rejects the other.
func (r *row) generation() uint64 {
	if len(r.Contexts) == 0 || len(r.Rejected) > 0 {
		return 0
	}
	oldest := slices.MinFunc(r.Contexts, func(a, b trusts) int { return cmp.Compare(a.Generation, b.Generation) })
	return oldest.Generation
}

// merge adds another row, keeping the lowest generation and each issuer's last SVID to expire.
func (r *row) merge(o *row) {
	r.Count += max(o.Count, 1)
	r.Contexts[0].Generation = min(r.Contexts[0].Generation, o.generation())
	for _, h := range o.SVIDs {
		at := slices.IndexFunc(r.SVIDs, func(x handed) bool { return x.Issuer.equal(h.Issuer) })
		switch {
		case at < 0:
			r.SVIDs = append(r.SVIDs, h)
		case r.SVIDs[at].NotAfter.Before(h.NotAfter):
			r.SVIDs[at] = h
		}
	}
}

// name describes the consumer for status output.
func (r *row) name() string {
	if r.Count > 1 {
		return fmt.Sprintf("%d disconnected processes, uid %d", r.Count, r.UID)
	}
	if r.For != "" && r.Pod != "" {
		return fmt.Sprintf("pod %s, broker pid %d", r.Pod, r.PID)
	}
	if r.For != "" {
		return fmt.Sprintf("%s, broker pid %d", r.For, r.PID)
	}
	if r.dir.Volume {
		return text.Clip(fmt.Sprintf("pod %s, volume %s", r.Pod, r.dir.volumeName()), maxDescription)
	}
	if r.Pod != "" && r.dir.Path != "" {
		return text.Clip(fmt.Sprintf("pod %s, pid %d, files in %s", r.Pod, r.PID, r.dir.Path), maxDescription)
	}
	if r.Pod != "" {
		return fmt.Sprintf("pod %s, pid %d", r.Pod, r.PID)
	}
	var b strings.Builder
	if r.dir.Path != "" {
		b.WriteString("files in " + r.dir.Path)
	} else {
		b.WriteString(r.API)
	}
	if r.Node != "" {
		fmt.Fprintf(&b, " %s", r.Node)
	}
	fmt.Fprintf(&b, ", uid %d", r.UID)
	if r.PID > 0 {
		fmt.Fprintf(&b, ", pid %d", r.PID)
	}
	return b.String()
}

// check validates a stored row.
func (r *row) check() error {
	switch {
	case len(r.SVIDs) == 0 || len(r.SVIDs) > 2*maxSVIDs:
		return fmt.Errorf("invalid number of SVIDs (%d)", len(r.SVIDs))
	case len(r.Contexts) > maxContexts+1:
		return fmt.Errorf("too many validation contexts (%d)", len(r.Contexts))
	case len(r.API) > maxNode || len(r.Node) > maxNode || len(r.Boot) > maxNode || len(r.Pod) > maxPod ||
		len(r.PodUID) > maxNode || len(r.InMemory) > maxNode || len(r.For) > maxPod:
		return errors.New("a text field is too long")
	case len(r.Rejected) > maxRejected+1:
		return fmt.Errorf("too many rejections (%d)", len(r.Rejected))
	case r.Count < 1 || r.Count > 1<<30:
		return fmt.Errorf("invalid count %d", r.Count)
	}
	for i := range r.SVIDs {
		if err := r.SVIDs[i].check(); err != nil {
			return err
		}
	}
	for _, x := range r.Rejected {
		if len(x.Name) > maxName || len(x.Message) > maxMessage {
			return errors.New("rejection name or message is too long")
		}
	}
	for _, x := range r.Contexts {
		if len(x.Name) > maxName {
			return errors.New("validation context name is too long")
		}
	}
	return nil
}

func (h *handed) check() error {
	switch {
	case len(h.Name) > maxName || len(h.Version) > maxNode || len(h.Serial) > maxNode:
		return errors.New("SVID name, version or serial number is too long")
	case len(h.Issuer) == 0 || len(h.Issuer) > 64:
		return fmt.Errorf("SVID issuer key identifier has an invalid length (%d bytes)", len(h.Issuer))
	case h.NotAfter.IsZero():
		return errors.New("SVID has no expiry time")
	}
	return nil
}

// shrink drops the oldest SVID that another from the same issuer outlives. Only each issuer's last expiry matters.
func (r *row) shrink() bool {
	for i, v := range r.SVIDs {
		outlived := func(o handed) bool {
			return o.Version != v.Version && o.Issuer.equal(v.Issuer) && !o.NotAfter.Before(v.NotAfter)
		}
		if slices.ContainsFunc(r.SVIDs[i+1:], outlived) {
			r.SVIDs = slices.Delete(r.SVIDs, i, i+1)
			return true
		}
	}
	return false
}

// process returns the row's key in the table. For a broker, it mixes a hash of the workload into Start, so that each
// workload has its own key.
func (r *row) process() Process {
	p := Process{r.UID, r.PID, r.Start}
	if r.For != "" {
		h := fnv.New64a()
		h.Write([]byte(r.For))
		p.Start ^= h.Sum64()
	}
	return p
}
