package csi

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"

	"golang.org/x/sync/semaphore"

	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube/volumes"
	"github.com/chancery-project/chancery/trust/pki"
)

// Volumes with files are in memory, and count against the driver's memory limit. Each has a copy of the CRLs, so the
// driver asks the agent for CRLs that fit. The agent may then send a shorter version, which leaves out some revoked
// certificates.

// maxWrites is how many volumes are written at a time. Each write first reads the volume's CRLs back.
const maxWrites = 2

// Memory keeps the volumes of all drivers in a process within its memory limit. It is safe for concurrent use.
type Memory struct {
	limit             func() int64
	volumes, withCRLs atomic.Int64
	writes            *semaphore.Weighted

	fetching *semaphore.Weighted // guards crls
	crls     *CRLs
}

// CRLs is the copy of the CRLs that the volumes share. It is immutable.
type CRLs struct {
	*delivery.FetchCRLsResponse
	PEM     []byte
	version string
}

// NewMemory follows the control group's limit, or else the chart's default. It also keeps Go's soft limit at the part
// that the files leave, until ctx is canceled.
func NewMemory(ctx context.Context) *Memory {
	m := newMemory(func() int64 { return cmp.Or(process.MemoryLimit(), volumes.DefaultMemory) })
	go process.KeepMemoryLimit(ctx, func() int64 {
		return max(volumes.Heap(int(m.volumes.Load())), process.MemoryInUse()/4*5)
	})
	return m
}

func newMemory(limit func() int64) *Memory {
	return &Memory{limit: limit, writes: semaphore.NewWeighted(maxWrites), fetching: semaphore.NewWeighted(1)}
}

// count adds n volumes like v.
func (m *Memory) count(v Volume, n int64) {
	m.volumes.Add(n)
	if !v.NoCRLs {
		m.withCRLs.Add(n)
	}
}

// room returns the size in bytes that the CRLs may have, given the memory limit and the number of volumes.
func (m *Memory) room() int64 {
	return volumes.CRLLimit(m.limit(), int(m.volumes.Load()), int(m.withCRLs.Load()))
}

// Suits reports whether the CRLs are still the version to write: they fit or are the shortest, and no longer version
// fits. A longer version must leave a tenth of the room free, so that a pod that comes and goes does not have every
// volume rewritten.
func (m *Memory) Suits(c *CRLs) bool {
	room := m.room()
	longerFits := c.GetLongerBytes() > 0 && c.GetLongerBytes() <= room/10*9
	return (c.Size() <= room || c.GetShortest()) && !longerFits
}

// Shortfall says what the limit does to the CRLs, after the words "crl.pem of N volumes". It is empty if they fit.
func (m *Memory) Shortfall(c *CRLs) string {
	what := "leaves out " + text.Count(int(c.GetOmitted()), "revoked certificate")
	if c.GetMissing() > 0 {
		what += " and the CRLs of " + text.Count(int(c.GetMissing()), "issuer") + ", whose peers are rejected"
	}
	switch limit := fmt.Sprintf("the CSI driver's limit of %d MiB", m.limit()>>20); {
	case c.Size() > m.room():
		return what + ", and may still exceed " + limit
	case c.GetOmitted()+c.GetMissing() > 0:
		return what + ", to fit " + limit
	}
	return ""
}

// CRLs returns the CRLs of a version. It calls fetch, with the room for them, only if its copy will not do.
func (m *Memory) CRLs(
	ctx context.Context, version string, fetch func(room int64) (*delivery.FetchCRLsResponse, error),
) (*CRLs, error) {
	if err := m.fetching.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer m.fetching.Release(1)
	if m.crls == nil || m.crls.version != version || !m.Suits(m.crls) {
		r, err := fetch(m.room())
		if err != nil {
			return nil, err
		}
		m.crls = &CRLs{r, pki.EncodeCRLs(r.GetCrls()), version}
	}
	return m.crls, nil
}

// Write calls write once fewer than maxWrites others are running.
func (m *Memory) Write(ctx context.Context, write func() error) error {
	if err := m.writes.Acquire(ctx, 1); err != nil {
		return err
	}
	defer m.writes.Release(1)
	return write()
}
