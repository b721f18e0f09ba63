package agent

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/tlsprobe"
)

// This file reports the programs that fail to use their SVIDs or roots, or that a CA rotation must wait for. It has
// these sources: probes of declared listeners, consumers that reject updates, dead writers, refused renewals, and the
// agent's extensions. In a ReportedProgram, Untested and Stuck make a rotation wait, and Failure names a fault.
// FailingFor is set only if the program is known to have worked before.

// reloadGrace is how long a reload or an update may fail before that is reported. It is retried meanwhile.
const reloadGrace = 5 * time.Second

// workload is one identity of the agent, with what its pod or registration declares.
type workload struct {
	*IdentityManager
	pod, podUID string // empty outside node mode
	podIP       netip.Addr
	probes      string // separated by commas

	otherPaths string   // of the pod's registered identities, separated by spaces
	podSpec    *podSpec // nil outside node mode
}

// programs watches whether the programs behind an agent use their SVIDs and roots. Delivery shows only that they could.
type programs struct {
	table      *consumers.Table
	workloads  func() []workload
	need       func(path string) // makes an identity one of the workloads; nil if all are
	extensions extensionParts
	started    time.Time
	probing    sync.WaitGroup

	mu        sync.Mutex      // guards the rest
	ctx       context.Context // of run; nil before it
	listeners map[listenerKey]*listener
	rejecting map[string]rejecting // by consumer
	svids     map[*IdentityManager]*trust.Identity
	delivery  []*chanceryv1.ReportedProgram  // the agent's own failures, from assembly.checkDelivery
	last      []*chanceryv1.ReportedProgram  // the previous report
	probed    map[consumers.Listeners]string // why each declaration was not proven then, or ""
}

// listenerKey holds all that a listener's probes depend on. If any of it changes, they start afresh.
type listenerKey struct {
	manager  *IdentityManager
	protocol string
	address  netip.AddrPort

	onHost, proxied bool
	otherPaths      string // as in workload
}

// rejecting records since when a consumer rejects its updates, and whether it was seen to work before.
type rejecting struct {
	since  time.Time
	worked bool
}

func newPrograms(table *consumers.Table, workloads func() []workload, extensions extensionParts) *programs {
	return &programs{
		table: table, workloads: workloads, extensions: extensions, started: time.Now(),
		listeners: map[listenerKey]*listener{},
	}
}

func age(since time.Time) *durationpb.Duration {
	return durationpb.New(max(0, time.Since(since)))
}

// run keeps the probes running, and has the agent report when their results change, until ctx is canceled.
func (p *programs) run(ctx context.Context) error {
	p.mu.Lock()
	p.ctx = ctx
	p.mu.Unlock()
	task.Loop{Every: time.Second}.Run(ctx, task.Do(func() { p.report(0) }))
	p.mu.Lock()
	p.ctx = nil
	p.mu.Unlock()
	p.probing.Wait()
	return nil
}

// report returns the programs that fail or that a rotation must wait for. It first starts the probes that are new, so
// that no report claims a generation for a listener that is not tested.
func (p *programs) report(generation uint64) []*chanceryv1.ReportedProgram {
	dead := p.table.DeadWriters()
	for i := 0; p.need != nil && i < len(dead); i++ {
		p.need("/" + dead[i].Listeners().Path)
	}
	workloads := p.workloads()
	declared, failing := p.table.Programs()
	p.mu.Lock()
	defer p.mu.Unlock()
	wanted := map[listenerKey]bool{}
	all, probed := p.ofListeners(workloads, declared, generation, wanted)
	all = slices.Concat(all, p.ofConsumers(failing), p.ofRenewals(workloads), p.ofExtensions(workloads),
		p.ofCRLReaders(), p.ofSignals(), p.ofDeadWriters(workloads, dead, wanted))
	for key, l := range p.listeners {
		if !wanted[key] {
			l.stop()
			delete(p.listeners, key)
		}
	}
	for _, x := range p.delivery {
		all = append(all, proto.CloneOf(x))
	}
	for _, x := range all {
		x.Name = text.Clip(x.Name, MaxReportedName)
		x.Pod = text.Clip(x.Pod, MaxReportedName)
		x.Why = text.Clip(x.Why, maxWhy)
	}
	// The report is cut at MaxPrograms, so the programs that a gate waits for come first. A rank is the index of the
	// first condition that is true.
	rank := func(x *chanceryv1.ReportedProgram) int {
		return slices.Index([]bool{x.Untested, x.Stuck, x.FailingFor != nil, x.Name == syncwire.TheAgent, true}, true)
	}
	slices.SortFunc(all, func(a, b *chanceryv1.ReportedProgram) int {
		return cmp.Or(rank(a)-rank(b), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Why, b.Why))
	})
	same := slices.EqualFunc(all, p.last, func(a, b *chanceryv1.ReportedProgram) bool {
		return a.Name == b.Name && a.Why == b.Why && a.Failure == b.Failure &&
			a.Untested == b.Untested && a.Stuck == b.Stuck
	})
	if !same || !maps.Equal(probed, p.probed) {
		p.table.SetProbed(probed)
	}
	p.last = all
	p.probed = probed
	return all[:min(len(all), syncwire.MaxPrograms)]
}

// maxWhy is the limit of ReportedProgram.why.
const maxWhy = 300

// ofListeners starts the probes that are declared, adds them to wanted, and returns the listeners to report. probed
// has, for each declaration, why it is not proven, or "". mu is held.
func (p *programs) ofListeners(
	workloads []workload, declared []consumers.Listeners, generation uint64, wanted map[listenerKey]bool,
) (all []*chanceryv1.ReportedProgram, probed map[consumers.Listeners]string) {
	inFiles := p.table.InFiles()
	probed = map[consumers.Listeners]string{}
	// follow keeps the listeners of one declaration running, and returns why they are not proven, or "". The reason
	// KeepsOldRoots takes precedence.
	follow := func(w workload, id *trust.Identity, probes string) (unproven string) {
		targets, err := tlsprobe.ParseAll(probes)
		for _, t := range targets {
			key, invalid := p.keyOf(w, t)
			if err = cmp.Or(err, invalid); invalid != nil {
				continue
			}
			l := p.listenerFor(key, inFiles[w.listeners(id)])
			if x := l.report(id, max(generation, id.Bundle.Generation())); x != nil && !wanted[key] {
				x.Name = fmt.Sprintf("listener %s of %s", key.address, id.ID)
				x.Pod = w.pod
				all = append(all, x)
			}
			wanted[key] = true
			if why := l.whyUnproven(id); why != "" && !strings.HasPrefix(unproven, syncwire.KeepsOldRoots) {
				unproven = why
			}
		}
		if err != nil && (w.podUID == "" || w.podIP.IsValid()) { // a new pod has no address yet
			all = append(all, &chanceryv1.ReportedProgram{
				Name: id.ID.String(), Pod: w.pod, Failure: syncwire.FailedProbe,
				Why: "cannot be probed: " + err.Error(),
			})
		}
		if err != nil && unproven == "" {
			return "it cannot be probed: " + err.Error()
		}
		return unproven
	}
	for _, w := range workloads {
		id, _ := w.Current()
		if id == nil || (w.probes == "" && len(declared) == 0) {
			continue
		}
		own := w.listeners(id)
		if w.probes != "" {
			probed[own] = follow(w, id, w.probes)
		}
		for _, d := range declared {
			if d.PodUID == own.PodUID && d.Path == own.Path {
				probed[d] = follow(w, id, d.Probes)
			}
		}
	}
	return all, probed
}

// keyOf returns the key of one of a workload's listeners.
func (p *programs) keyOf(w workload, t tlsprobe.Target) (listenerKey, error) {
	address, err := w.addressOf(t)
	return listenerKey{
		manager: w.IdentityManager, protocol: t.Protocol, address: address, otherPaths: w.otherPaths,
		onHost: w.podUID == "", proxied: w.podSpec != nil && p.extensions.proxied(w.podSpec.info(), t.Port),
	}, err
}

// listeners returns the workload's key in the consumer table, without probes.
func (w workload) listeners(id *trust.Identity) consumers.Listeners {
	return consumers.Listeners{PodUID: w.podUID, Path: strings.TrimPrefix(id.ID.Path(), "/")}
}

func (w workload) addressOf(t tlsprobe.Target) (netip.AddrPort, error) {
	if w.podUID != "" {
		return t.InPod(w.podIP)
	}
	return t.OnHost()
}

// listenerFor returns a running listener. Before run, and after it, the result is one that stays untested.
func (p *programs) listenerFor(key listenerKey, hasFiles bool) *listener {
	l := p.listeners[key]
	if l != nil {
		l.hasFiles.Store(hasFiles)
		return l
	}
	l = &listener{listenerKey: key, trials: key.manager.requester}
	l.hasFiles.Store(hasFiles)
	if p.ctx != nil {
		ctx, stop := context.WithCancel(p.ctx)
		l.stop = stop
		p.listeners[key] = l
		p.probing.Go(func() { l.run(ctx) })
	}
	return l
}

// ofConsumers reports failed reloads and rejected updates. Such a consumer may keep a certificate beyond its expiry,
// when the consumer table forgets it. mu is held.
func (p *programs) ofConsumers(failing []consumers.Failing) (all []*chanceryv1.ReportedProgram) {
	before := p.rejecting
	p.rejecting = map[string]rejecting{}
	for _, c := range failing {
		r, known := before[c.Name]
		if !known { // what a starting agent finds in its table may be old
			r = rejecting{time.Now(), c.Worked && time.Since(p.started) > 2*reloadGrace}
		}
		p.rejecting[c.Name] = r
		if time.Since(r.since) < reloadGrace {
			continue
		}
		x := &chanceryv1.ReportedProgram{
			Name: c.Name, Pod: c.Pod, Stuck: true, Failure: syncwire.FailedUpdate,
			Why: "rejects its update: " + c.Message,
		}
		if c.Writer {
			x.Failure = syncwire.FailedReload
			x.Why = "cannot be put to use: " + c.Message
		}
		if c.Writer && r.worked {
			x.FailingFor = age(r.since)
		}
		all = append(all, x)
	}
	return all
}

// ofSignals reports the volumes whose pod cannot get the signal that it asks for. They neither hold nor pause a
// rotation, which waits for them by time, as for any unconfirmed files.
func (p *programs) ofSignals() (all []*chanceryv1.ReportedProgram) {
	for _, c := range p.table.Unsignaled() {
		all = append(all, &chanceryv1.ReportedProgram{
			Name: c.Name, Pod: c.Pod, Failure: syncwire.FailedReload, Why: "is not reloaded: " + c.Message,
		})
	}
	return all
}

// ofRenewals reports the identities that cannot renew. If such an identity is in use, a root rotation waits for it even
// after its SVID has expired.
func (p *programs) ofRenewals(workloads []workload) (all []*chanceryv1.ReportedProgram) {
	for _, w := range workloads {
		id, _ := w.Current()
		if id == nil {
			continue
		}
		refused := w.refusedRenewal.Load()
		expired := time.Now().After(id.NotAfter())
		if (refused == nil && !expired) || w.revoked() {
			continue
		}
		x := &chanceryv1.ReportedProgram{Name: id.ID.String(), Pod: w.pod, Failure: syncwire.FailedRenewal}
		x.Stuck = p.table.Serves(w.podUID, strings.TrimPrefix(id.ID.Path(), "/"))
		x.Issuer = id.Leaf().AuthorityKeyId
		x.Why = "cannot renew its SVID, which expired at " + text.Time(id.NotAfter())
		if refused != nil {
			x.Why = "is refused a new SVID: " + refused.how
			x.FailingFor = age(refused.since)
		}
		all = append(all, x)
	}
	return all
}

// ofExtensions tells the extensions of the SVIDs that have moved to another root, and returns the programs that they
// report. mu is held.
func (p *programs) ofExtensions(workloads []workload) []*chanceryv1.ReportedProgram {
	pods := map[string]Workload{}
	before := p.svids
	p.svids = make(map[*IdentityManager]*trust.Identity, len(workloads))
	for _, w := range workloads {
		pods[w.podUID] = Workload{Pod: w.pod, manager: w.IdentityManager}
		id, _ := w.Current()
		if id == nil {
			continue
		}
		p.svids[w.IdentityManager] = id
		if old := before[w.IdentityManager]; old != nil && old != id && !bytes.Equal(rootsAbove(old), rootsAbove(id)) {
			p.extensions.rootChanged(w.podUID, old.Leaf().AuthorityKeyId)
		}
	}
	return p.extensions.programs(pods)
}

var failingPrograms = prometheus.NewDesc("chancery_agent_programs_failing",
	"Programs that fail to use their SVIDs or roots, by kind of failure.", []string{"kind"}, nil)

var failingDelivery = prometheus.NewDesc("chancery_agent_delivery_failing",
	"Failures of the agent, by kind: disk (it cannot write a file), undelivered (connected consumers without the "+
		"current SVID) or unserved (those without a valid one).", []string{"kind"}, nil)

// Describe implements prometheus.Collector.
func (p *programs) Describe(ch chan<- *prometheus.Desc) {
	ch <- failingPrograms
	ch <- failingDelivery
}

// counts returns the number of failures of each kind.
func (p *programs) counts() map[string]float64 {
	counts := map[string]float64{}
	p.mu.Lock()
	for _, x := range p.last {
		counts[x.Failure]++
	}
	p.mu.Unlock()
	return counts
}

// Collect implements prometheus.Collector.
func (p *programs) Collect(ch chan<- prometheus.Metric) {
	counts := p.counts()
	for _, kind := range []string{syncwire.FailedDisk, syncwire.Undelivered, syncwire.Unserved} {
		ch <- prometheus.MustNewConstMetric(failingDelivery, prometheus.GaugeValue, counts[kind], kind)
	}
	for _, kind := range syncwire.Failures {
		ch <- prometheus.MustNewConstMetric(failingPrograms, prometheus.GaugeValue, counts[kind], kind)
	}
}
