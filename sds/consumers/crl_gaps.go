package consumers

import "time"

// crlGap is what a writer's crl.pem lacks, while a program reads that file. It is not stored, because the writer
// repeats it in each acknowledgment.
type crlGap struct {
	cas   string
	since time.Time
}

func (g *crlGap) set(cas string) {
	if g.cas == "" {
		g.since = time.Now()
	}
	g.cas = cas
}

// CRLGaps returns the connected writers whose program has been reading a crl.pem with a gap for at least grace. Message
// names the CAs that the file lacks.
func (t *Table) CRLGaps(grace time.Duration) (all []Failing) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range t.live {
		if g := c.crlGap; g.cas != "" && len(c.streams) > 0 && time.Since(g.since) >= grace {
			all = append(all, Failing{Name: c.name(), Pod: c.Pod, Message: g.cas, Writer: true})
		}
	}
	return all
}

// InFiles returns the identities that writers have put into files. The keys have no Probes.
func (t *Table) InFiles() map[Listeners]bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := map[Listeners]bool{}
	for _, c := range t.rows() {
		if c.dir.Path != "" && c.dir.Identity != "" {
			all[Listeners{PodUID: c.PodUID, Path: c.dir.Identity}] = true
		}
	}
	return all
}
