package enforcement

import "github.com/chancery-project/chancery/kube/dataplane"

// Table lists the rows in the order of the manual. Each must have a cell for every enforcer.
var Table = []*Restriction{
	Strict, Authorization, HTTPAllow, HTTPDeny, Custom, Tokens, LinkerdPorts, LinkerdRoutes, DryRun, Audit,
	OpenConnections, Passthrough, RegistryOnly, ExternalPermissions, DestinationTLS, LinkerdOutbound, SecureNaming,
	MTLSToEnvoy, MTLSToZtunnel, MTLSToLinkerd, Revocation, RevokedConnections,
}

// Sections of the manual, and where the product reports their rows.
const (
	inbound    = "Inbound: the server's proxy"
	outbound   = "Outbound: the client's proxy"
	revocation = "Revocation: the proxy of a revoked workload's peer"

	byPolicy = "the object's status, `why`, the console, `policy.unenforced` and `policy.closes`"
	byStatus = "the object's status"
	byMesh   = "`mesh status`, Events and `mesh.unenforced`"
	byCall   = "`mesh status`, `why --from` and `mesh.plaintext`"
)

// Cells that several rows share.
var (
	noProxy     = notEnforced("traffic reaches the application unchecked")
	noOutbound  = notEnforced("the application connects directly")
	captured    = enforced("traffic on [excluded ports](../traffic/injection.md#exclude-traffic) bypasses the proxy")
	withFilters = enforced("each listener must have the [policy filters](../integrations/envoy.md#policies)")
	listeners   = enforced("the proxy checks only traffic through its listeners, so bind the application to 127.0.0.1")
	bootstrap   = byHand("the proxy must be set up by `chancery proxy bootstrap`, and must capture the traffic")
	closeFilter = byHand("the proxy must have the [close filter](../integrations/envoy.md#open-connections)")
	byIstiod    = when(InCluster, delegated("istiod configures this proxy"),
		notEnforced("istiod configures this proxy, and reads only its own cluster's objects"))
	istioOnly   = notEnforced("Linkerd's proxy enforces only Linkerd's policies")
	linkerdOnly = notEnforced("istiod configures this proxy, and does not read Linkerd's policies")
	byLinkerd   = when(InCluster, delegated("Linkerd's policy controller configures this proxy"),
		notEnforced("Linkerd's policy controller configures this proxy, and reads only its own cluster's objects"))
	plaintext = notEnforced("calls are plaintext, which a STRICT port refuses")
)

// istioPolicy returns a row for Istio's objects, which differ only in what ztunnel does when Chancery serves it.
func istioPolicy(name string, ztunnel Cell) *Restriction {
	onZtunnel := when(ServesZtunnel, ztunnel, byIstiod)
	return &Restriction{Name: name, section: inbound, reported: byPolicy, cells: cells{
		dataplane.Injected: captured, dataplane.OwnEnvoy: withFilters, dataplane.Machine: listeners,
		dataplane.Istio: byIstiod, dataplane.Ztunnel: onZtunnel, dataplane.Linkerd: istioOnly, dataplane.None: noProxy,
		dataplane.Waypoint: enforced("the backends must [admit only the waypoint](../move-in/ztunnel.md#add-a-waypoint)"),
	}}
}

// linkerdPolicy returns a row for Linkerd's objects. ztunnel is the cell for ztunnel when Chancery serves it.
func linkerdPolicy(name string, ztunnel Cell) *Restriction {
	return &Restriction{Name: name, section: inbound, reported: byPolicy, cells: cells{
		dataplane.Injected: captured, dataplane.OwnEnvoy: withFilters, dataplane.Machine: listeners,
		dataplane.Istio: linkerdOnly, dataplane.Ztunnel: when(ServesZtunnel, ztunnel, linkerdOnly),
		dataplane.Linkerd: when(ServesLinkerd,
			enforced("until the proxy has received a port's policy, it applies "+
				"[its default](../move-in/linkerd.md#when-a-proxy-has-no-policy)"), byLinkerd),
		dataplane.None: noProxy,
	}}
}

// onHTTP adds what the injected Envoy does with a row's restriction where it sees no HTTP.
func onHTTP(r *Restriction) *Restriction {
	r.cells[dataplane.Injected] = enforced(captured.Note + ". On a port without a declared protocol, the proxy closes " +
		"connections that [only resemble HTTP](../traffic/proxy.md#protocol-detection), such as RTSP's")
	return r
}

func advisory(r *Restriction) *Restriction {
	r.Advisory = true
	r.reported = byStatus
	return r
}

// Inbound restrictions.
var (
	Strict        = istioPolicy("STRICT mTLS", enforced(""))
	Authorization = istioPolicy("ALLOW and DENY by identity, address or port", enforced(""))
	HTTPAllow     = onHTTP(istioPolicy("ALLOW with HTTP fields",
		closes("ztunnel sees only identities, addresses and ports, so a rule with another field admits nothing")))
	HTTPDeny = onHTTP(istioPolicy("DENY with HTTP fields",
		closes("ztunnel sees only identities, addresses and ports, so it ignores other fields and denies more")))
	Custom = istioPolicy("CUSTOM", closes("ztunnel cannot call a provider, so it denies what the policy matches"))
	Tokens = istioPolicy("RequestAuthentication",
		notEnforced("ztunnel sees no tokens, so it passes invalid ones, and requests that lack a required one"))

	LinkerdPorts  = linkerdPolicy("Linkerd's Servers and default policies", enforced(""))
	LinkerdRoutes = onHTTP(linkerdPolicy("Linkerd's routes",
		closes("ztunnel sees no HTTP, so it closes the port unless one route matches every request")))

	DryRun = advisory(istioPolicy(
		"Dry runs", byHand("only [ztunnel 1.29 and later](../move-in/ztunnel.md#dry-runs) get them")))
	Audit = advisory(istioPolicy("AUDIT", notEnforced("ztunnel has no AUDIT action")))

	OpenConnections = &Restriction{
		Name: "A policy change on open connections", section: inbound,
		reported: "the same as for the policy. `mesh status` also warns of ztunnel's exceptions",
		cells: cells{
			dataplane.Injected: closesOpen, dataplane.Machine: closesOpen, dataplane.Waypoint: closesOpen,
			dataplane.OwnEnvoy: closeFilter,
			dataplane.Istio:    delegated("istiod configures this proxy"),
			dataplane.Ztunnel: when(ServesZtunnel,
				enforced("ztunnel closes a forbidden connection at once, with "+
					"[two exceptions](../move-in/ztunnel.md#open-connections)"),
				delegated("istiod configures this proxy")),
			dataplane.Linkerd: enforced("this holds only for Linkerd's policies"), dataplane.None: noProxy,
		},
	}
	closesOpen = enforced("the proxy closes a forbidden connection " +
		"[within 30 s](../integrations/envoy.md#open-connections)")
)

// Outbound restrictions.
var (
	Passthrough = &Restriction{
		Name: "`mesh.passthrough: false`", section: outbound, reported: "`mesh status` and `mesh.unenforced`",
		cells: cells{
			dataplane.Injected: captured, dataplane.OwnEnvoy: bootstrap, dataplane.Machine: bootstrap,
			dataplane.Istio:   notEnforced("istiod does not read this setting; use Istio's outboundTrafficPolicy"),
			dataplane.Ztunnel: notEnforced("ztunnel passes every unknown address through; use a NetworkPolicy"),
			dataplane.Linkerd: notEnforced("Linkerd's proxy passes every unknown address through; use a NetworkPolicy"),
			dataplane.None:    noOutbound,
		},
	}
	RegistryOnly = &Restriction{
		Name: "REGISTRY_ONLY", section: outbound, reported: Passthrough.reported,
		cells: cells{
			dataplane.Injected: enforced("the server's config must not have `mesh.enforceRegistryOnly: false`"),
			dataplane.OwnEnvoy: bootstrap, dataplane.Machine: bootstrap,
			dataplane.Istio:   delegated("istiod configures this proxy"),
			dataplane.Ztunnel: Passthrough.cells[dataplane.Ztunnel], dataplane.Linkerd: Passthrough.cells[dataplane.Linkerd],
			dataplane.None: noOutbound,
		},
	}
	ExternalPermissions = &Restriction{
		Name: "Kuma's permissions", section: outbound, reported: "`mesh external`, `why --from`, " + byMesh,
		cells: cells{
			dataplane.Injected: enforced("the server's config must have `mesh.passthrough: false`"),
			dataplane.OwnEnvoy: bootstrap, dataplane.Machine: bootstrap,
			dataplane.Istio: dialsExternal, dataplane.Ztunnel: dialsExternal, dataplane.Linkerd: dialsExternal,
			dataplane.None: noOutbound,
		},
	}
	dialsExternal = notEnforced("the proxy dials external addresses directly; use an egress and a NetworkPolicy")

	DestinationTLS = &Restriction{
		Name: "A DestinationRule's TLS", section: outbound, reported: byMesh,
		cells: cells{
			dataplane.Injected: captured, dataplane.OwnEnvoy: bootstrap, dataplane.Machine: bootstrap, dataplane.Istio: byIstiod,
			dataplane.Ztunnel: notEnforced("ztunnel does not read DestinationRules"),
			dataplane.Linkerd: notEnforced("Linkerd's proxy does not read DestinationRules"), dataplane.None: noOutbound,
		},
	}
	LinkerdOutbound = &Restriction{
		Name: "Linkerd's EgressNetworks and routes of Services", section: outbound,
		reported: "`policy check` and `policy.ignored`. Routes of Services are reported only if they are in files",
		cells: cells{
			dataplane.Injected: unread, dataplane.OwnEnvoy: unread, dataplane.Machine: unread, dataplane.Istio: unread,
			dataplane.Ztunnel: unread, dataplane.None: noOutbound,
			dataplane.Linkerd: when(ServesLinkerd,
				notEnforced("Chancery's [outbound policies](../move-in/linkerd.md#outbound-traffic) "+
					"tell the proxy only each Service's name"),
				delegated("Linkerd's policy controller configures this proxy")),
		},
	}
	unread = notEnforced("only Linkerd's policy controller implements them")

	SecureNaming = &Restriction{
		Name: "Secure naming", section: outbound, reported: "`why --from`",
		cells: cells{
			dataplane.Injected: captured, dataplane.Machine: enforced(""),
			dataplane.OwnEnvoy: byHand("the proxy must use a [`service:` context](../integrations/envoy.md#services), or be " +
				"set up by `chancery proxy bootstrap`"),
			dataplane.Istio: delegated("istiod tells this proxy which identities to accept"),
			dataplane.Ztunnel: when(ServesZtunnel, enforced("ztunnel accepts only the identity of the pod that it selects"),
				delegated("istiod tells this proxy which identities to accept")),
			dataplane.Linkerd: delegated("Linkerd's destination service tells this proxy which identities to accept"),
			dataplane.None:    noOutbound,
		},
	}

	MTLSToEnvoy = &Restriction{
		Name: "mTLS to Envoy or Istio's sidecar", section: outbound, reported: byCall,
		cells: cells{
			dataplane.Injected: captured, dataplane.OwnEnvoy: bootstrap, dataplane.Machine: enforced(""),
			dataplane.Istio: delegated("istiod configures this proxy"), dataplane.Ztunnel: plaintext,
			dataplane.Linkerd: plaintext, dataplane.None: plaintext,
		},
	}
	MTLSToZtunnel = &Restriction{
		Name: "mTLS to ztunnel", section: outbound, reported: byCall,
		cells: cells{
			dataplane.Injected: plaintext, dataplane.OwnEnvoy: plaintext, dataplane.Machine: plaintext,
			dataplane.Istio: delegated("istiod configures this proxy"), dataplane.Ztunnel: enforced(""),
			dataplane.Linkerd: plaintext, dataplane.None: plaintext,
		},
	}
	MTLSToLinkerd = &Restriction{
		Name: "mTLS to Linkerd's proxy", section: outbound, reported: byCall,
		cells: cells{
			dataplane.Injected: noIdentity, dataplane.OwnEnvoy: noIdentity, dataplane.Machine: noIdentity,
			dataplane.Istio: noIdentity, dataplane.Ztunnel: noIdentity,
			dataplane.None: noIdentity,
			dataplane.Linkerd: enforced("calls to a cluster IP use mTLS only if the server may " +
				"[watch Services](../move-in/linkerd.md#outbound-traffic)"),
		},
	}
	noIdentity = notEnforced("calls are plaintext, which a port that requires an identity refuses")
)

// Revocation, as the peers of a revoked workload enforce it.
var (
	Revocation = &Restriction{
		Name: "Revocation, for new connections", section: revocation, reported: "`revoke` and `revocation.unenforced`",
		cells: cells{
			dataplane.Injected: enforced(""), dataplane.Machine: enforced(""),
			dataplane.OwnEnvoy: byHand("a proxy that uses the SDS context `ALL` " +
				"[gets no CRLs](../operate/revocation.md#who-does-not-enforce-it)"),
			dataplane.Istio: when(SidecarCRLs, enforced("before Istio 1.31.5, gateways and waypoints check no CRLs. "+
				"Neither does a proxy that started before its namespace had the ConfigMap `istio-ca-crl`"), noCRLs),
			dataplane.Ztunnel: when(ZtunnelCRLs, enforced("ztunnel's chart must have `peerCaCrl.enabled`"), noCRLs),
			dataplane.Linkerd: notEnforced("Linkerd's proxy does not check CRLs. It only loses a revoked identity from " +
				"[the policies that name it](../move-in/linkerd.md#revocation)"),
			dataplane.None: notEnforced("the application must check CRLs itself"),
		},
	}
	noCRLs = notEnforced("the proxy gets no CRLs from this server")

	RevokedConnections = &Restriction{
		Name: "Revocation, for open connections", section: revocation, reported: "`revoke`",
		cells: cells{
			dataplane.Injected: closesRevoked, dataplane.Machine: closesRevoked,
			dataplane.OwnEnvoy: closesIdentity, dataplane.Istio: staysOpen,
			dataplane.Ztunnel: when(ZtunnelCRLs, enforced("ztunnel closes the connections once it has loaded the CRL"), noCRLs),
			dataplane.Linkerd: staysOpen, dataplane.None: staysOpen,
		},
	}
	closesRevoked = enforced("the proxy closes a revoked peer's connections " +
		"[within 30 s](../operate/revocation.md#open-connections), at either end")
	closesIdentity = byHand("with [the filter for open connections](../integrations/envoy.md#open-connections), the " +
		"proxy closes those of a revoked identity's clients within 30 s. Other connections stay open")
	staysOpen = notEnforced("connections continue until their next handshake")
)

// restarts explains, for each enforcer, why it keeps using a revoked certificate until it is restarted. The text is
// empty where an agent replaces the certificate.
var restarts = map[dataplane.Enforcer]string{
	dataplane.Injected: "", dataplane.OwnEnvoy: "", dataplane.Machine: "",
	dataplane.Istio:    "Istio's proxy renews only on its own schedule",
	dataplane.Ztunnel:  "ztunnel keeps a certificate for half of its lifetime, even if the workload restarts",
	dataplane.Waypoint: "its ztunnel holds the certificate, and keeps it for half of its lifetime",
	dataplane.Linkerd:  "Linkerd's proxy renews only at 70% of a certificate's lifetime",
	dataplane.None:     "a client without an agent is not told of a revocation",
}

// RestartReason returns why the holder of a revoked certificate must be restarted, or "" if it need not be.
func RestartReason(e dataplane.Enforcer) string { return restarts[e] }
