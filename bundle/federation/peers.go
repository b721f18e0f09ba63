package federation

import (
	"context"
	"crypto/tls"
	"fmt"
	"maps"

	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/trust"
)

// Peers are the relationships of one version of the config.
type Peers struct {
	relation map[trust.Domain]*configuredRelationship
	poller   *Poller
	current  context.Context // canceled once a reload has replaced these peers
	retire   func()          // cancels current
}

// NewPeers checks the relationships of a config against the state. It changes nothing.
func (d *Controller) NewPeers(s *Settings) (*Peers, error) {
	p := &Peers{relation: map[trust.Domain]*configuredRelationship{}}
	var clients []*Client
	for i := range s.relations {
		r := &s.relations[i]
		client, err := NewClient(ClientConfig{
			Relationship: r.Relationship, Roots: r.pool, Pin: func() string { return d.pinForFetch(r) },
			Endorsed: func(cs tls.ConnectionState) error { return d.verifyEndpoint(r, cs) },
			Bundle:   func(of trust.Domain) (*trust.Bundle, error) { return d.verifier(r, of) },
		})
		if err != nil {
			return nil, fmt.Errorf("federation[%d].%w", i, err)
		}
		if err := d.refuseOurs(d.config.Authority.Document(), r.Domain); err != nil {
			return nil, fmt.Errorf("federation[%d].trustDomain: %w", i, err)
		}
		p.relation[r.Domain] = r
		clients = append(clients, client)
	}
	p.poller = NewPoller(PollerConfig{
		Clients: clients, Replica: d.config.Authority, Store: d, Logger: d.config.Logger,
	})
	p.current, p.retire = context.WithCancel(context.Background())
	return p, nil
}

// UsePeers replaces the relationships.
func (d *Controller) UsePeers(p *Peers) {
	d.peers.Swap(p).retire()
	notify.Wake(d.inherited)
}

// poll runs the poller of the current peers, until ctx is canceled. A peer that a reload removes loses its bundle at
// once; dropLeft retries that.
func (d *Controller) poll(ctx context.Context) error {
	for {
		p := d.peers.Load()
		polling, stop := context.WithCancel(ctx)
		context.AfterFunc(p.current, stop)
		if err := p.poller.Run(polling); err != nil {
			return err
		}
		<-polling.Done() // a poller without relationships returns at once
		if ctx.Err() != nil {
			return nil
		}
		d.drop(ctx, maps.Keys(p.relation), d.config.Authority.Change)
	}
}
