package agent

import (
	"crypto/x509"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/tlsprobe"
)

// This file reports the files whose writer has died. Probes, or else the process in the writer's pid file, show whether
// a program still uses them. Such a report neither holds nor pauses a rotation: the writer's row in the consumer table
// holds it until the SVID expires, and after that nothing can be saved.

// ofDeadWriters reports the dead writers whose identity the agent still has. It adds their listeners to wanted. mu is
// held.
func (p *programs) ofDeadWriters(
	workloads []workload, dead []consumers.DeadWriter, wanted map[listenerKey]bool,
) (all []*chanceryv1.ReportedProgram) {
	for _, d := range dead {
		declared := d.Listeners()
		targets, _ := tlsprobe.ParseAll(declared.Probes) // the table has only valid ones
		declared.Probes = ""
		for _, w := range workloads {
			id, _ := w.Current()
			if id == nil || w.listeners(id) != declared {
				continue
			}
			var probed []seen
			for _, t := range targets {
				if key, err := p.keyOf(w, t); err == nil {
					wanted[key] = true
					probed = append(probed, p.listenerFor(key, true).result())
				}
			}
			if x, retired := judgeDeadWriter(d, id, probed); retired {
				p.table.Retire(d.Key)
			} else if x != nil {
				all = append(all, x)
			}
			break
		}
	}
	return all
}

// judgeDeadWriter returns the report of a dead writer, or nil. probed has the results of its listeners. retired is set
// if its program no longer needs it.
func judgeDeadWriter(
	d consumers.DeadWriter, id *trust.Identity, probed []seen,
) (_ *chanceryv1.ReportedProgram, retired bool) {
	inUse := d.Program.Running()
	expiry := d.NotAfter
	if len(probed) > 0 {
		served, retired := servedFrom(d, id, probed)
		if served == nil {
			return nil, retired
		}
		inUse = true
		expiry = served.NotAfter
	} else if d.Program.PID != 0 && !inUse {
		return nil, true
	}
	x := &chanceryv1.ReportedProgram{Name: d.Name, Pod: d.Pod, Failure: syncwire.FailedReload}
	expires := "expires"
	if time.Now().After(expiry) {
		expires = "expired"
		if inUse {
			x.Failure = syncwire.Expired
		}
	}
	x.Why = "has no writer: it died at " + text.Time(d.Died) + ", and the SVID " + expires + " at " +
		text.Time(expiry) + "; start the writer again, or retire the files (docs/identities/files.md#a-dead-writer)"
	return x, false
}

// servedFrom returns a replaced SVID that a listener still serves from a dead writer's files, or nil. retired is set if
// each listener serves a later one, or has served none for longer than a restart takes.
func servedFrom(d consumers.DeadWriter, id *trust.Identity, probed []seen) (served *x509.Certificate, retired bool) {
	retired = true
	for _, s := range probed {
		switch {
		case s.served == nil || s.down.how != "":
			gone := s.down.lasts(restartTime) || s.chain.lasts(restartTime) || s.unproven.lasts(restartTime)
			retired = retired && gone
		case s.served.NotAfter.After(d.NotAfter): // something else writes its files
		case s.served.Equal(id.Leaf()): // the next renewal causes a probe, which shows whether it still runs
			retired = false
		default:
			return s.served, false
		}
	}
	return nil, retired
}
