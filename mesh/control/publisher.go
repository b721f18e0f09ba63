package control

import (
	"context"
	"fmt"
	"log/slog"
	"runtime/debug"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/chancery-project/chancery/bundle/namingserver"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy/percluster"
)

// publisher derives one table of resources from the objects of a cluster. Each round of that work is a pass. In a pass,
// each deriver adds the resources that have changed to an update, and the table then publishes them together.
type publisher struct {
	settings *Settings
	objects  *clusterObjects
	watch    *registry.Watch // has the changes of the objects
	naming   *namingserver.Controller
	policies *percluster.Attachers // nil if policies are not configured
	// nextDocument returns a channel that is closed when the trust domains may have changed.
	nextDocument func() <-chan struct{}
	logger       *slog.Logger

	entries  *entryIndex
	services *serviceDeriver
	pods     *podDeriver
	kuma     *kumaDeriver
	egress   *egressDeriver
	global   *globalExchange // nil unless the cluster is in mesh.global
	table    *table

	fault atomic.Pointer[string] // the error of the last pass, or nil
}

// newPublisher returns a publisher that watches objects. entriesChanged is notified when its WorkloadEntries change.
func newPublisher(objects *clusterObjects, env Env, start *startup, entriesChanged *notify.Signal) *publisher {
	s := objects.settings
	p := &publisher{
		settings: s, objects: objects, watch: objects.registry.Watch(), naming: env.Naming, policies: env.Policies,
		nextDocument: env.Authority.NextDocument, logger: env.Logger,
		entries: &entryIndex{changed: entriesChanged}, egress: &egressDeriver{objects: objects}, table: new(table),
	}
	p.services = &serviceDeriver{
		settings: s, objects: objects, entries: p.entries, naming: env.Naming, policies: env.Policies,
		scopes: s.serviceScopes(), addresses: newAddressOwners(objects.registry, s),
	}
	p.pods = &podDeriver{
		settings: s, objects: objects, table: p.table, naming: env.Naming, policies: env.Policies,
		declaresTCP: p.services.declaresTCP,
	}
	p.kuma = &kumaDeriver{
		settings: s, objects: objects, startup: start, isolated: env.Isolated, trustDomains: env.trustDomains,
	}
	if s.config.Kuma.On() && objects.registry != objects.allClusters {
		p.kuma.watch = objects.allClusters.Watch()
	}
	return p
}

// synced reports whether every input has been read. Partial data would remove endpoints, or downgrade connections.
func (p *publisher) synced() bool {
	return p.objects.registry.Synced() && p.naming.Synced() && p.kuma.hasInherited() &&
		(p.policies == nil || p.policies.Known(p.objects.cluster))
}

// After passBurst passes in quick succession, changes are collected for passInterval. Each pass wakes the subscribed
// agents and writes to them, which costs more than the changes in it.
const (
	passBurst    = 20
	passInterval = 50 * time.Millisecond
)

// run runs a pass after each change, until ctx is canceled. The first pass derives all destinations, and so does
// the one after a change of the PeerAuthentications.
func (p *publisher) run(ctx context.Context) error {
	all := true
	pace := rate.NewLimiter(rate.Every(passInterval), passBurst)
	var kuma <-chan struct{}
	if p.kuma.watch != nil {
		kuma = p.kuma.watch.Wake
	}
	for {
		var peers, domains <-chan struct{}
		if p.settings.config.Kuma.On() {
			domains = p.nextDocument()
		}
		if p.policies != nil {
			peers = p.policies.PeersChanged()
		}
		if p.synced() {
			p.retryPass(ctx, p.watch.Take(), all)
			all = false
		}
		select {
		case <-ctx.Done():
			return nil
		case <-p.watch.Wake:
		case <-kuma:
		case <-domains:
		case <-peers:
		}
		time.Sleep(pace.Reserve().Delay())
		select {
		case <-peers:
			all = true
		default:
		}
	}
}

// faultPause is the time between a failed pass and its next attempt.
const faultPause = 10 * time.Second

// retryPass repeats a pass until it succeeds or ctx is canceled. A fault must not end the server, and so issuance:
// every replica would meet it again at each start. Agents keep the last destinations meanwhile.
func (p *publisher) retryPass(ctx context.Context, changes registry.Changes, all bool) {
	for err := p.pass(changes, all); err != nil; err = p.pass(changes, true) {
		firstLine, _, _ := strings.Cut(err.Error(), "\n")
		if p.fault.Swap(new("cannot update the destinations: "+firstLine)) == nil {
			p.logger.Error("internal error while updating the destinations; retrying. Please report this",
				"reason", err.Error())
		}
		if !clock.Sleep(ctx, faultPause) {
			return
		}
		changes.Add(p.watch.Take())
	}
	p.fault.Store(nil)
}

// pass publishes the resources that changes affect, or all. Each step may use the results of those before it.
func (p *publisher) pass(changes registry.Changes, all bool) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("%v\n%s", cause, debug.Stack())
		}
	}()
	if p.global != nil {
		p.global.markAffected(changes)
	}
	next := update{}
	allServices := p.services.derive(changes, all, next)
	deriveWaypointPods(p.objects, changes.Services, allServices, next)
	p.pods.derive(changes.Addresses, all, next) // a change of the rules does not affect pods
	deriveZones(p.objects, changes, allServices, next)
	if p.global != nil {
		p.global.exchange(next)
	}
	next[mesh.SettingsKey] = &mesh.Resource{Settings: p.proxySettings()}
	p.kuma.derive(changes, next)
	p.egress.derive(egressInput{
		list: p.objects.registry.List, rules: p.services.rules.Load(), closedBy: p.closedBy(),
		kuma: p.kuma.compiled.Load(),
	}, changes, all, next)
	return p.table.apply(next)
}

// proxySettings returns the settings that apply to all proxies.
func (p *publisher) proxySettings() *mesh.Settings {
	s := &mesh.Settings{
		Passthrough: p.closedBy() == "", Egress: p.settings.entriesMayOpen() || p.settings.config.Kuma.On(),
		Networks: slices.Concat(p.settings.networks, p.pods.networks),
	}
	if p.policies != nil {
		tls := p.policies.Mesh().TLS
		s.OnlyTLS13 = tls.Only13()
		if !s.OnlyTLS13 {
			s.CipherSuites = tls.CipherSuites
		}
	}
	return s
}

// closedBy names the setting that turns passthrough off for clients without a Sidecar, or returns "".
func (p *publisher) closedBy() string { return p.settings.currentlyClosedBy(p.policies) }

// anyPassthrough reports whether some client's connections to unknown addresses may leave.
func (p *publisher) anyPassthrough() bool {
	x := p.egress.plan.Load()
	return p.closedBy() == "" || (x != nil && x.allowsAny)
}

// findings returns the findings of the publisher's passes.
func (p *publisher) findings() (all []finding) {
	rules := p.services.rules.Load()
	if rules == nil {
		return nil
	}
	all = ruleFindings(rules.Unmatched(func(service registry.Name) bool {
		return p.table.Has(service.String())
	}))
	for i := range all {
		all[i].warning = true
	}
	if x := p.egress.plan.Load(); x != nil {
		// A rule that matches no Service may match an entry's host instead.
		all = append(slices.DeleteFunc(all, func(f finding) bool { return x.rules[f.Key] }), x.found...)
	}
	all = append(all, ruleFindings(rules.Problems)...)
	for _, list := range p.services.found.Range {
		all = append(all, list.([]finding)...)
	}
	for name, cause := range p.table.unsent.Range {
		all = append(all, finding{
			Key:    registry.Key{Kind: destinationKind, Name: registry.Name{Name: name.(string)}},
			source: "derived", cause: cause.(string), effect: serviceClosed, closed: true,
		})
	}
	return all
}
