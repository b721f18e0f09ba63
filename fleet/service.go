package fleet

import (
	"context"
	"log/slog"
	"time"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/bundle/jwtkeys"
	"github.com/chancery-project/chancery/ca/advice"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/trust"
)

// Rotation is the part of a server's rotation controller that the parent's and the downstream side both use.
type Rotation interface {
	// CheckSignsIssuers returns an error unless this CA can sign the issuers of a further cluster. With ask, it may
	// send a request to its parent CA.
	CheckSignsIssuers(ctx context.Context, ask bool) error
	// ReportForParent returns the part of a report that follows from the document and the gates.
	ReportForParent() document.Report
}

// Env holds the parts of a server that both sides need.
type Env struct {
	Domain        trust.Domain
	Authority     *authority.Manager
	StatusRecords *statusrecord.Store
	Distribution  distribute.Hierarchy
	JWT           *jwtkeys.Controller
	Machines      *MachineIDs
	Log           *audit.Log
	RecordRead    access.RecordReadFunc
	Logger        *slog.Logger
	// Global names this CA's clusters that exchange global Services.
	Global   []string
	Advice   advice.Setup
	Rotation Rotation
}

const (
	// tick is how often both sides look for changes that send no signal, such as a new CRL.
	tick = time.Second
	// maxUnconfirmed is how long a replica keeps its streams while the store does not confirm its document.
	maxUnconfirmed = 30 * time.Second
	// maxStreams limits the streams of one downstream server to one replica. Only its leader needs one.
	maxStreams = 4
	// maxReport limits a report in JSON.
	maxReport = 64 << 10
)

// Service is the parent's side: it joins the parts that serve the streams, store the reports, and answer admins.
type Service struct {
	Clusters *Clusters
	Commands *Commands
	Monitor  *Monitor
	Recorder *Recorder
	Joined   csr.JoinedServers // authenticates the clusters that an admin has added

	env     Env
	streams *streamServer
}

// NewService returns a service. It does nothing until a downstream server connects.
func NewService(e Env) *Service {
	peers := newPeerTable()
	clusters := &Clusters{domain: e.Domain, authority: e.Authority, peers: peers}
	return &Service{
		Clusters: clusters,
		Commands: &Commands{
			domain: e.Domain, authority: e.Authority, clusters: clusters, rotation: e.Rotation, advice: e.Advice,
			log: e.Log,
		},
		Monitor: &Monitor{
			domain: e.Domain, authority: e.Authority, clusters: clusters, peers: peers, machines: e.Machines,
			advice: e.Advice,
		},
		Recorder: &Recorder{domain: e.Domain, authority: e.Authority, peers: peers, log: e.Log, logger: e.Logger},
		env:      e,
		streams: &streamServer{
			domain: e.Domain, authority: e.Authority, statusRecords: e.StatusRecords, peers: peers,
			states: &stateSigner{env: e},
		},
		Joined: joinedServers{domain: e.Domain, authority: e.Authority, log: e.Log},
	}
}

// Admin returns the admin service, which also describes the connection of this CA's follower.
func (s *Service) Admin(f *Follower) adminv1.DownstreamServer {
	return adminService{
		domain: s.env.Domain, authority: s.env.Authority, recordRead: s.env.RecordRead, clusters: s.Clusters,
		commands: s.Commands, follower: f,
	}
}
