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
