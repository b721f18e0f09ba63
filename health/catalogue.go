package health

import (
	"slices"

	"github.com/chancery-project/chancery/ca/advice"
)

// Entry holds the parts of a finding that do not depend on its subject.
type Entry struct {
	ID         string
	Severities []Severity // that it can have
	Meaning    string
	Remedy     string
}

// entry returns the catalogue's entry for an ID. For an unknown ID, as from a server of another release, it returns a
// generic one.
func entry(id string) Entry {
	if i := slices.IndexFunc(Catalogue, func(e Entry) bool { return e.ID == id }); i >= 0 {
		return Catalogue[i]
	}
	return Entry{
		Meaning: "The server reports a finding that this version of chancery does not know.",
		Remedy:  "Look up its ID in docs/reference/findings.md of the server's version.",
	}
}

// The sets of severities that an entry can have.
var (
	warns     = []Severity{Warning}
	criticals = []Severity{Critical}
	both      = []Severity{Warning, Critical}
)

// Catalogue lists every finding. IDs are stable, because alerts match on them. docs/reference/findings.md is generated
// from it.
var Catalogue = slices.Concat([]Entry{
	{"unchecked", warns, "The check could not run, so the result is unknown.",
		"Fix the stated cause, such as a missing permission, and check again."},

	// Server, issuer and clusters.
	{"server.down", criticals,
		"The server is not running. Agents use other replicas if there are any; otherwise nothing is issued.",
		"On Kubernetes, read the events and logs of the StatefulSet's pods. On a host, start it, and read its log " +
			"for why it exited. If it is meant to be down, run `chancery doctor -c FILE --offline` there."},
	{"server.silent", criticals,
		"The admin socket accepts connections but does not respond. The server is hung or overloaded.",
		"Check its log, the load and the disks; restart it if it does not recover."},
	{"server.not-ready", both, "The server is running but cannot issue. Only a warning in its first 30 s.",
		"Fix the stated cause; other findings may explain it."},
	{"issuer.missing", criticals, "There is no issuer. The server does not start or, with a `parent`, is not ready.",
		"With an offline root, use `chancery authority csr` and `authority import`. With a parent, see the " +
			"server's log. If the root has expired, see docs/operate/recovery.md#the-root-has-expired."},
	{"issuer.overdue", criticals, "The issuer was not renewed at half of its lifetime. Issuance stops when it expires.",
		"Search the log for `issuer not renewed`. Usually the root key cannot be opened or the state cannot " +
			"be written."},
	{"authority.tainted", criticals,
		"The key is compromised. Forged certificates are accepted until its root is removed from every " +
			"bundle. Its certificates renew only by token.",
		"A running server's `chancery status` prints the next command, which cannot be undone. If no rotation is in " +
			"progress, that is " + advice.StolenRootOrIssuer + "."},
	{"recovery.unfinished", criticals,
		"The recovery has replaced the server's other keys, but workloads accept whatever the thief signs " +
			"until the root is replaced too.",
		"Run the command that `chancery status` prints (docs/security/stolen-server.md)."},
	{"recovery.absent-clusters", warns,
		"The cluster has not reached the recovered CA. It trusts the stolen root, and may be following the thief.",
		"Run `chancery status` in that cluster. After a recovery without a ticket, it needs the new pin " +
			"(docs/clusters/downstream.md#a-stolen-bundle-key). If it is gone for good, run " +
			"`chancery downstream forget NAME`."},
	{"certificate.ended", both,
		"The certificate has expired, so nothing under it verifies. Only a warning if the server renews it at " +
			"start.",
		"Issuer: start the server, import a new one, or replace the plugged-in files. Root: replace it " +
			"(docs/operate/recovery.md#the-root-has-expired)."},
	{"certificate.ending", both,
		"Less than a third of the lifetime is left (a quarter for plugged-in files), so renewal is failing. " +
			"Critical below a tenth.",
		"Issuer: check the log, the parent, or the tool that writes the files, or import a new one. Root: " +
			"`chancery rotate plan --root` if Chancery has its key; otherwise see " +
			"docs/operate/rotation.md#change-the-source."},
	{"certificate.not-begun", criticals,
		"The certificate is not yet valid. This clock is behind, or the one that issued it was ahead.",
		"Check the clock (`timedatectl`). If it is right, a running server replaces its own certificate, and an " +
			"issuer that it or a parent signs. Otherwise import an issuer or replace the plugged-in files. A root " +
			"is never replaced."},
	{"chain.broken", criticals, "The issuer does not chain to a trusted root, so the server does not start.",
		"Restore matching files and state."},
	{"chain.rejected", criticals,
		"OpenSSL or Envoy rejects the issuer's chain, or a loaded CRL revokes a CA in it. Such peers reject every " +
			"SVID of that issuer. The server goes on signing, because other programs may accept them.",
		"Replace the named certificate (docs/move-in/existing-ca.md#the-chain-check)."},
	{"issuer.short", warns,
		"A lifetime in `profile` exceeds half of the issuer's. No SVID outlives its issuer, so some are shorter.",
		"Lower `profile.maxTTL` or `defaultTTL`, or raise `lifetimes.issuer` or `parent.lifetime` to twice as much."},
	{"issuer-files.unusable", both,
		"The plugged-in issuer files are invalid. The server keeps the last good issuer (warning). Without a " +
			"saved key, it does not start.",
		"Fix the stated cause or restore the previous files (docs/move-in/existing-ca.md)."},
}, fleetEntries, presenceEntries, secretEntries, restartEntries, []Entry{
	{"recovery-key.differs", warns,
		"Clients keep a recovery key that the state lacks, usually after the restore of an older backup. They would " +
			"not follow a recovery with any other key.",
		"Do not make a new key. At the CA that lacks it, run `chancery recovery-key create FILE` with the file of " +
			"the key that they follow. If the state has another, add --replace with that one's file. If FILE is " +
			"lost, or nobody made that key, see docs/security/stolen-server.md#the-bundle-key."},
	{"cross.ending", warns,
		"A program that has only the previous root rejects its peers once their SVIDs lack the cross-certificate.",
		"Make the named programs load the current roots. Then run `chancery rotate cross-certificate stop`, and " +
			"`resume` if anything fails."},
	{"cross.rejected", warns,
		"SVIDs carry a cross-certificate, or are about to, and a consumer runs java-spiffe or seems to. That library " +
			"rejects a chain whose last certificate is from a root outside the bundle.",
		"Make every program load the current roots. Then run `chancery rotate cross-certificate stop`, or remove your " +
			"own cross-certificate from the issuer's chain " +
			"(docs/integrations/verifiers.md#rescue-a-program-that-has-only-the-old-root)."},
	{"cross.compromised", criticals,
		"A cross-certificate cannot be revoked. A program that still has an earlier root accepts whatever the thief " +
			"signs, even after the rotation.",
		"Restart the named programs with the current roots, and replace every copy of an earlier root."},
	{"root.offered", warns,
		"The parent CA, or files that are not in use, have a root that is not trusted. Nothing changes until you " +
			"accept it, and a parent that has moved no longer renews the issuer.",
		"Confirm the fingerprint with the root's owner, and run the command in the finding " +
			"(docs/operate/rotation.md#change-the-source)."},
	{"file.invalid", warns,
		"A file of an optional feature cannot be read or parsed. That feature refuses, and the CA keeps issuing.",
		"Correct the named file. For policy.jwks.roots, then restart the server."},
	{"keys.throttled", warns,
		"The KMS, or the server's share of `quota`, has refused signatures in the last five minutes.",
		"Make `quota` in keys.kms match what the KMS allows, and raise both if needed (docs/security/keys.md#quotas)."},
	{"parent.credential", warns,
		"The credential for Vault is about to expire, cannot be read, or was rejected. The CA stops when its issuer expires.",
		"Replace the credential (docs/move-in/existing-ca.md#vault-or-openbao). The server needs no restart."},
	{"source.missing", warns,
		"The config lacks a working source of keys or issuers that the CA needs now, or will need for its next issuer.",
		"Correct the named key of the config, or rotate to another source " +
			"(docs/operate/rotation.md#change-the-source)."},
	{"source.unused", warns,
		"The config names a source of keys or issuers that the CA does not use, usually after a rotation.",
		"Remove it from the config of every server (docs/operate/rotation.md#change-the-source)."},
	{"rotation.config", warns, "The rotation that `rotation.replace` asks for has not started, or cannot be changed.",
		"Fix the stated cause, or remove `rotation.replace` (docs/operate/rotation.md#from-the-config)."},
	{"keys.svid-type", warns,
		"SVIDs do not have the keys that `keys.svidType` names, or their chain has a classical CA.",
		"Rotate the root, or correct the config; replace a classical issuer (docs/security/post-quantum.md)."},
	{"names.shared", warns,
		"Several service accounts get one common name from a Service. Databases and OpenBao see them as one user.",
		"Add the derived names to those programs, then set `defaultCommonName: derived` " +
			"(docs/traffic/naming.md#turn-on-derived-names)."},
	{"chain.weak", warns, "A CA certificate works with Chancery, but some verifiers may reject it.",
		"Have that certificate reissued without the flaw. With the same subject and key and a later expiry, it needs " +
			"no rotation (docs/move-in/existing-ca.md#change-the-files)."},
	{"chain.unsupported", warns,
		"A consumer runs a program that rejects an algorithm or constraint in the issuer's chain, so it rejects " +
			"every peer under that issuer. A prepared issuer waits meanwhile.",
		"Upgrade the consumer, or roll back or rotate to a chain that it accepts (docs/integrations/verifiers.md)."},
	{"root.ended", warns, "An expired root is still listed. Verifiers ignore it.",
		"None needed. Remove it from plugged-in files; Chancery's own is removed by the next root rotation."},
	{"root.too-short", criticals, "The root's expiry now shortens new issuers and certificates.",
		"Rotate the root before it expires: `chancery rotate plan --root`, then `start`."},
	{"key.failed", both,
		"The key cannot sign. The issuer's key is needed for every certificate (critical), the root's for the " +
			"next issuer.",
		"Fix the stated cause (docs/security/keys.md). The token may have been removed or restarted, or its PIN " +
			"changed."},
	{"key.slow", warns, "The key signs slowly, which delays every certificate.",
		"Check the token and its network, or raise its sessions. A signature times out after 30 s."},
	{"key.unwatched", warns, "The key's health check, which runs every minute, is overdue.",
		"The server is overloaded or the check is hung; see its log."},
	{"cluster.not-ready", both,
		"The server has never been able to verify this cluster's tokens. It serves only its other clusters, and " +
			"without any it is not ready. Only a warning in its first 30 s.",
		"Check the address, the kubeconfig's permissions and the key file."},
	{"cluster.lost", both,
		"This server issues only to the pods that it knew, until maxOutage, and agents prefer other replicas. " +
			"Critical if no cluster is ready.",
		"Check that the API server is up and reachable."},
	{"cluster.token-keys", criticals,
		"The cluster's key set lacks the key of the server's own token, as on EKS, so pods cannot authenticate.",
		"Set `tokenReview` to `fallback` (in the chart, `cluster.tokenReview`)."},
	{"signing.failing", both,
		"Kubernetes certificate requests have waited over a minute: new pods do not start, and running ones " +
			"cannot renew. They are signed after recovery. Only a warning in the first 30 s.",
		"Check the permissions (deploy/kubernetes/signing/rbac.yaml), the API server and the issuer."},
	{"publishing.failing", warns,
		"ClusterTrustBundles or ConfigMaps may have stale roots, or another controller, such as istiod, manages " +
			"them. The message says which of them hold a root rotation.",
		"Check the permissions (deploy/kubernetes/publishing/rbac.yaml), the API server and other writers " +
			"(docs/integrations/kubernetes.md)."},
	{"jwt.failing", both,
		"JWT-SVIDs are enabled, but this server has no key that may sign.",
		"Fix the stated cause, and enable `jwt` on every server (docs/identities/jwt.md)."},
	{"jwt.key-type", warns,
		"`jwt.keyType` is ES384, which the state's format does not allow yet. Tokens keep their algorithm.",
		"Run `chancery state upgrade`, or set the Helm value `stateFormat`. That ends the rollback to 0.9.0 " +
			"(docs/security/keys.md#key-types)."},
	{"jwt.refused", warns,
		"The parent does not distribute a JWT key of a cluster, so the rest of the fleet would reject its tokens.",
		"At the limit, wait until the cluster's retiring keys are removed. Otherwise run `chancery jwt taint KEY` in " +
			"that cluster, which makes another (docs/identities/jwt.md#in-a-fleet)."},
	{"jwt.stalled", warns,
		"A JWT key cannot be activated or removed. The active key keeps signing.",
		"Start the replica that the message names, or run `chancery replica forget NAME`. If the key waits for " +
			"another CA, see `chancery downstream list` at the parent. See `chancery jwt keys`."},
	{"jwt.too-many-keys", warns,
		"The fleet has more JWT keys than some verifiers accept, so they reject some tokens or the whole set.",
		"Exclude the clusters that need no shared keys with `chancery downstream set NAME --share-jwt-keys=false`, " +
			"and give them an issuer of their own (docs/identities/jwt.md#in-a-fleet)."},
	{"mesh.failing", warns,
		"A source of the service registry fails, or an object is invalid. Proxies keep the last good configuration.",
		"See `chancery mesh status`."},
	{"mesh.ineffective", warns,
		"A ServiceEntry, Sidecar or Service closes traffic by mistake, or does not restrict what it says.",
		"Correct the object, or `mesh.egressNamespaces` (docs/traffic/gateways.md#what-has-no-effect)."},
	{"mesh.overlap", warns,
		"The pod networks of two clusters in `mesh.global` overlap. Proxies get no remote endpoint at an address that " +
			"both may have.",
		"Correct the `podRanges`, or move one cluster's pods to another network " +
			"(docs/clusters/layouts.md#global-services)."},
	{"mesh.peer-unreachable", warns,
		"This replica has not been able to follow another cluster's global Services for a minute. Proxies keep that " +
			"cluster's last known endpoints, unless it refuses this one or the fleet no longer lists it.",
		"Check that cluster's servers, the path to its `server`, and its own `mesh.global`. Remove the entry of a " +
			"cluster that is gone."},
	{"mesh.export-ignored", warns,
		"A cluster exports endpoints outside its `podRanges`, or exceeds a quota. Other clusters do not use them.",
		"Correct the `podRanges`, or make fewer Services global (docs/clusters/layouts.md#limits-of-global-services)."},
	{"mesh.unenforced", warns,
		"Some pods of the mesh have no proxy that enforces an outbound restriction, and can connect regardless of it.",
		"Turn off a setting that the finding names. Otherwise give the pods an injected Envoy, or restrict them " +
			"with a NetworkPolicy (docs/reference/enforcement.md)."},
	{"mesh.plaintext", warns,
		"A cluster has proxies that cannot use mTLS with each other. Calls between them are plaintext, or fail " +
			"under STRICT.",
		"Give workloads that call each other the same kind of proxy (docs/reference/enforcement.md)."},
	{"naming.failing", both,
		"Secure naming is stale: new workloads of a service may be rejected, and former ones accepted. " +
			"Critical before the first sync, when agents without a cached list serve no `service:` context.",
		"Check the permissions (deploy/kubernetes/naming/rbac.yaml) and the API server. See `chancery naming " +
			"list`."},
	{"pod.registration", warns,
		"A ClusterSPIFFEID is invalid or has an unsupported field, some of its pods are refused an ID or a DNS " +
			"name, or the objects cannot be read.",
		"Correct the object or the server's permissions. `chancery spire pods` lists the pods " +
			"(docs/move-in/spire.md#move-pods)."},
	{"naming.conflict", warns,
		"Clusters give a service different identities. A cluster's clients accept only its own, so their calls to " +
			"the other cluster's pods fail.",
		"Use one service account in all clusters, or list the other identity in `naming.rules` " +
			"(docs/clusters/one-ca.md)."},
	{"policy.conflict", warns,
		"Clusters disagree about a policy. Each cluster's own version applies to its workloads, and another's " +
			"never grants access there.",
		"Make the objects equal, or set `policy.isolateClusters` if they are meant to differ " +
			"(docs/clusters/one-ca.md)."},
	{"policy.inherited", warns,
		"One cluster's object restricts the workloads of another, which does not have it.",
		"Copy the object to each cluster that needs it, and then set `policy.isolateClusters` " +
			"(docs/clusters/one-ca.md)."},
	{"policy.failing", both,
		"Policy changes are not being applied. Critical before the first sync, when agents keep their cached " +
			"policies, or deny if they have none.",
		"Check the permissions (deploy/kubernetes/policy/rbac.yaml), the API server and the YAML files. See " +
			"`chancery policy status`."},
	{"policy.jwks", warns,
		"The keys of a JWT issuer have never been fetched, so its tokens are rejected. Policy changes are still " +
			"applied.",
		"Check the policy's `jwksUri`, that the servers can reach it, and `policy.jwks` in their config."},
	{"policy.rejected", criticals,
		"A proxy rejected its compiled policies. It is sent stricter authorization filters instead, which may deny " +
			"everything, and keeps the previous version of other filters. Or an agent lacks a feature of a workload's " +
			"policies, and denies all of that workload's traffic.",
		"`chancery policy status` shows the proxy's error. Usually the proxy is too old for a filter; " +
			"simplify the policy. If an agent lacks a feature, upgrade it."},
	{"policy.older", warns,
		"This server's view of a cluster is staler than another's. Agents that have seen the newer one keep " +
			"it, and ignore this server's policies.",
		"Usually the API server is unreachable (`policy.failing`). After an API server is restored or " +
			"replaced, agents accept its policies after 10 minutes (docs/traffic/policy.md)."},
	{"policy.invalid", warns,
		"A policy is invalid. Its last valid version applies; without one, it denies all requests to its " +
			"target. An invalid Linkerd authorization or authentication grants nothing, and an invalid dry run or " +
			"AUDIT policy is ignored.",
		"`chancery policy check` and `chancery policy status` name the invalid field."},
	{"policy.unresolved", warns,
		"A Linkerd object refers to one that is missing or invalid, so that reference grants or attaches nothing.",
		"`chancery policy status` names the field. Create or fix the object, or remove the reference."},
	{"policy.unenforced", warns,
		"A policy selects pods that have no proxy, or one that cannot enforce it. Traffic that it forbids reaches them.",
		"Give the pods a proxy that enforces it and restart them, or narrow the policy " +
			"(docs/reference/enforcement.md). At a gateway, set the label that the finding names " +
			"(docs/traffic/gateways.md#ingress)."},
	{"policy.ignored", warns,
		"A restriction has no effect: Chancery does not implement its kind or setting, or does not read its file.",
		"Express it in a supported way, or add the file to a kustomization. Then delete what has no effect " +
			"(docs/reference/enforcement.md#what-cannot-be-honored)."},
	{"linkerd.differs", warns,
		"The server's config and Linkerd's ConfigMap linkerd-config disagree. Proxies that Chancery serves get the " +
			"server's value.",
		"Set the named key of the server's config to Linkerd's value, or change Linkerd's " +
			"(docs/move-in/linkerd.md#linkerds-settings)."},
	{"linkerd.unread", warns,
		"Linkerd's proxies run, but the server cannot read their default policy and networks. The last known values " +
			"apply, or else those that each proxy started with.",
		"Let the server list and watch the ConfigMap (deploy/kubernetes/linkerd), and check " +
			"`linkerd.controlNamespace`. Or set `defaultPolicy`, `clusterNetworks` and `probeNetworks` in `linkerd`."},
	{"gateway.certificate", warns,
		"A gateway's HTTPS certificate is about to expire, has expired, is unusable or is not being checked. " +
			"The proxy serves the last one that passed the check, which may have expired since.",
		"Renew or correct the named Secret or directory, or start the check (docs/traffic/gateways.md#https)."},
	{"policy.closes", warns,
		"A policy has parts that the pods' proxy cannot evaluate, so the proxy refuses more than the policy forbids.",
		"Move the rules about HTTP to a policy for a waypoint, or give the pods an Envoy " +
			"(docs/reference/enforcement.md). At a gateway, let the proxy terminate TLS (docs/traffic/gateways.md#ingress)."},
	{"proxy.unconfigured", warns,
		"Injected pods run, but the server does not configure proxies. They keep stale endpoints, and stay unready " +
			"after a restart.",
		"Restore the groups `mesh` and `policy`, or restart the pods without a proxy (docs/traffic/injection.md)."},
	{"proxy.outdated", criticals,
		"Agents configure no proxy whose Envoy is older than 1.40, or whose bootstrap is outdated. A running one " +
			"still gets certificates and policies, but no new endpoints. A new one never becomes ready.",
		"Restart the proxy with Envoy 1.40 or later. For injected pods, first set `mesh.injection.proxyImage` in the " +
			"chart. For a waypoint, apply the output of `chancery proxy waypoint NAMESPACE/NAME` again. On a host, " +
			"first run `chancery proxy bootstrap` again (docs/traffic/proxy.md#outdated-proxies)."},
	{"proxy.unsupported", warns,
		"A proxy lacks the Secret for an outside destination, or a waypoint cannot serve a Service or admits others " +
			"than ztunnel.",
		"Restart the pod with the annotation `chancery.dev/egress-secrets`, or correct the waypoint " +
			"(docs/move-in/ztunnel.md#add-a-waypoint)."},
	{"policy.unwritten", warns,
		"Policy statuses are not written, or the validating webhook is not configured. New routes do not attach " +
			"without a status; other policies are enforced.",
		"Check the permissions (deploy/kubernetes/policy/rbac.yaml) and the name of the " +
			"ValidatingWebhookConfiguration."},
	{"requests.internal", warns, "Requests failed because of a fault in the server.",
		"Find the error in the server's log, and report it."},
	{"requests.busy", warns, "More requests arrive than can be served within admission.maxWait. Agents retry.",
		"A short burst needs no action. Otherwise find the callers in the audit log's `denied` records, or " +
			"add CPUs."},

	// Revocation.
	{"crl.off", warns,
		"One issuer has no CRL, so none is published. Replicas that have applied a revocation refuse renewal, " +
			"but peers accept revoked certificates until they expire.",
		"A plugged-in issuer needs the cRLSign key usage, a key store must respond, and sibling CAs need " +
			"CRLs. An issuer retired without a CRL expires by itself."},
	{"crl.incomplete", warns,
		"A CRL may lack revoked certificates, because it has no room, or an issuer's key or a server's issuance " +
			"log is unavailable. Replicas that have applied the revocation refuse renewal, but peers may accept " +
			"the certificates until they expire.",
		"After a restore, after the loss of a key, or if the CRLs have no room, wait until the certificates expire, " +
			"or replace the root. Otherwise start that server, or restore the key (docs/operate/revocation.md)."},
	{"crl.stale", both,
		"Recent revocations may not have reached verifiers. After a CRL's next update, agents stop serving " +
			"it. Critical after 5 minutes of failures, or if that is within a day.",
		"See the server's log. Usually the state or the issuance log is unavailable, or a key cannot sign."},
	{"crl.unacknowledged", warns,
		"These agents rejected or did not acknowledge the last update, so their workloads accept revoked " +
			"certificates.",
		"`chancery revoke list` names them, and their logs give the cause. A restart helps only an agent that " +
			"hangs."},
	{"crl.withheld", warns,
		"An agent has no current CRL of a workload's issuer, so it serves that workload none. The workload accepts " +
			"revoked certificates. A restore that loses an issuer causes this.",
		"The agent renews the SVID within seconds. If the finding stays, check the agent's clock, and read its log " +
			"for why the renewal fails."},
	{"crl.held", criticals,
		"Other CAs may share the external root, and a proxy with a CRL would reject their workloads. So proxies get " +
			"no CRL, and their handshakes accept revoked certificates. Renewals are refused, a revoked identity " +
			"is denied, Chancery's proxies close connections, and `crl.pem` is written.",
		"List the other CAs under `siblings`. If there are none, set `siblings: []` and reload the servers " +
			"(docs/operate/revocation.md#several-cas-under-one-root)."},
	{"crl.file", both,
		"The adopted CA's `ca-crl.pem` lacks a CA, or cannot be read. Critical if it has revocations that proxies " +
			"do not enforce.",
		"Fix the stated cause (docs/move-in/existing-ca.md#the-meshs-crls)."},
	{"crl.shortened", warns,
		"A node's CSI driver lacks the memory to give each volume the whole CRLs. Programs that read `crl.pem` there " +
			"accept the revoked certificates that are left out. If a whole CRL is left out, they reject that " +
			"issuer's peers.",
		"Raise the memory limit in `agent.csiResources`, or set the attribute `crl` to `none` where programs " +
			"read no CRLs (docs/identities/files.md#memory). It also clears after the certificates have expired."},
	{"writer.needs-id", warns,
		"A running `svid watch` has several registered identities and no `--id`, and a reboot empties its directory. " +
			"It would then not know which key to write, and its program could not start.",
		"Restart the writer with `--id`. For chancery-files@USER, set `ID` in /etc/chancery/files/USER.env " +
			"(docs/identities/files.md#choose-the-identity)."},
	{"sibling.lost", warns,
		"A sibling's CRLs have expired or were never fetched. Revocations stay enforced without them.",
		"Restore the connection to it, or its files. If it is gone for good, remove it from `siblings`. If it has " +
			"another root, rotate both to the same one, and override the gate `siblings`."},
	{"sibling.rejected", criticals,
		"A sibling has no usable CRLs while a certificate is revoked, so Envoy rejects all of its workloads.",
		"Restore the connection to it, or its files. If it has another root, rotate both to the same one, and " +
			"override the gate `siblings`. Declaring it with `noCRL` lets them in, and lifts every " +
			"revocation (docs/clusters/shared-root.md)."},
	{"sibling.awaited", warns,
		"A new issuer does not sign, because a sibling's workloads may lack its CRL or root. It starts anyway " +
			"shortly before the active issuer expires.",
		"Restore the connections between the servers. If the sibling is gone for good, remove it from `siblings`."},
	{"sibling.no-report", warns,
		"A sibling sends no valid evidence. A root rotation waits for an override, and a new issuer may sign before the " +
			"sibling has its CRL.",
		"Check that its address in `siblings` is that of its Chancery servers, and run `chancery status` there."},
	{"sibling.other-root", criticals,
		"This CA or a sibling signs under a root that the other lacks, so calls between their workloads fail.",
		"Finish the rotation to the same root at both, or roll it back. If each waits for the other, override the gate " +
			"`siblings` (docs/clusters/shared-root.md)."},
	{"revocation.restart", warns,
		"A client without an agent still uses a revoked certificate. Peers that check CRLs refuse it until it renews.",
		"Delete the pods that the finding names. For ztunnel, restarting the workload is not enough. If their " +
			"identity is revoked, they get no certificate until it is restored."},
	{"revocation.unenforced", warns,
		"Some proxies check no CRLs, and accept revoked certificates until they expire.",
		"Publish CRLs for Istio's proxies (docs/move-in/istio.md#revocation), or deny the revoked identity with a " +
			"policy."},
	{"revocation.unconfirmed", warns,
		"A replica has not confirmed a revocation. If it runs without its store, it may still issue what was revoked.",
		"Restore its access to the store, or stop it. If it is lost, run `chancery replica forget NAME`."},
	{"identity.many-certificates", warns,
		"One identity has so many certificates that they would not all fit on some CRLs. They also fill the logs.",
		"Find the callers in the audit log. Fix a client that requests in a loop, or run " +
			"`chancery revoke SPIFFE-ID`."},

	// Rotation.
	{"rotation.waiting", warns,
		"A rotation gate has waited twice as long as estimated (at least 10 minutes; a day without an " +
			"estimate). The gate `chain`, which needs an admin, counts after a minute.",
		"`chancery rotate status` shows what it waits for; docs/operate/rotation.md#gates explains each gate."},
	{"rotation.paused", warns,
		"A rotation has paused because programs fail, or has been paused for over a day (an hour after a compromise).",
		"Correct what fails and run `chancery rotate resume`, or go back with `abort` or `rollback`."},
	{"rotation.failing", warns, "The leader cannot complete a rotation step, and retries every second.",
		"Check the key store, the state and the audit log."},
	{"rotation.overridden", warns,
		"A gate was overridden, or a consumer skipped. Lagging consumers may reject peers, or be rejected. Shown until the rotation " +
			"finishes.",
		"Watch the consumers that the gate named. Except after a compromise, `chancery rotate rollback` goes back."},

	// Federation.
	{"federation.other-domain", warns,
		"A root in a federated bundle names another trust domain. Its owner can sign any federated identity.",
		"Ask the domain's owner whether the root is right. If not, correct the endpoint or import the right bundle."},
	{"federation.expiring", both,
		"The last root of a federated bundle is about to expire. Critical once it has: that domain's certificates " +
			"are then rejected.",
		"Get the current bundle from the domain's owner, and run `chancery trust import DOMAIN FILE`. If the domain " +
			"is no longer needed, see docs/clusters/federation.md#stop-federating."},
	{"federation.failing", warns,
		"A federated bundle has missed three refreshes, or was never fetched. The last one stays in use. Or the " +
			"endpoint serves keys, none of which is usable.",
		"Check the endpoint's address, network and certificate (docs/clusters/federation.md). `chancery trust " +
			"refresh` retries."},
	{"spire.trust", warns,
		"SPIRE's bundle is followed, and the workloads of one CA reject those of the other, or soon will.",
		"Keep `chancery spire share --spire-socket PATH --watch` running. See `chancery spire status` and " +
			"docs/move-in/spire.md."},
	{"bundle-endpoint.failing", both,
		"The bundle endpoint's certificate cannot be read, expires within a day, or has expired " +
			"(critical). Federated peers then cannot fetch the roots.",
		"Renew the files of bundleEndpoint; they are reloaded within seconds."},

	// Logs.
	{"audit-log.failed", criticals, "Without the audit log nothing is signed.",
		"Free disk space or make the path writable. The server retries every second."},
	{"audit-log.gap", warns,
		"The reader of the server's standard output was too slow, or has gone. The audit log itself has every record.",
		"Repair the log collector, and get the missing records with `chancery log events`. The finding ends an hour " +
			"after the last loss."},
	{"audit-log.moved", criticals, "Records go to a file that was moved or deleted, and may be lost.",
		"Send the server SIGHUP after moving the file (postrotate in logrotate)."},
	{"audit-log.unusable", criticals, "The audit log is not writable, so a server would not start.",
		"Create the directory, or give the server's user write permission."},
	{"issuance-log.failed", criticals, "Without the issuance log nothing is signed.",
		"Free disk space or make the directory writable. The server retries every second."},
	{"issuance-log.late", warns, "Issued certificates are safe in the journal, but no checkpoint covers them yet.",
		"Check whether the disk is slow or full."},
	{"issuance-log.unusable", criticals, "The issuance log cannot be opened, so a server would not start.",
		"Restore the directory or fix its permissions. `chancery log verify DIR` checks its contents."},
	{"issuance-log.other", criticals,
		"The directory holds another log than the authority document lists, so the server does not start.",
		"Restore the right directory, or correct issuanceLog."},

	// Store and replicas.
	{"store.down", both,
		"The store does not confirm the state, so revocations, issuer renewals and imports fail. Critical after 5 " +
			"minutes, or when the issuer is due for renewal.",
		"See `state.unreachable`. If the store is lost, `chancery state export -o FILE` still works on a running " +
			"server (docs/operate/recovery.md#restore-on-kubernetes, or docs/operate/recovery.md#the-store-is-lost on " +
			"hosts)."},
	{"replica.gone", both,
		"A registered replica is not reporting, and the next issuer waits for it. Critical after an hour if " +
			"the issuer is due for renewal.",
		"Start it. If it is lost, follow docs/operate/recovery.md#replace-a-server-on-kubernetes or, on hosts, run " +
			"`chancery replica forget NAME`. Its issuance log is needed to revoke what it issued."},
	{"replica.unreachable", warns,
		"A server did not answer. It may be down, restarting or cut off, and agents use the others.",
		"Check its process or pod, its log and its network. If it is lost, follow " +
			"docs/operate/recovery.md#replace-a-server-on-kubernetes or, on hosts, run `chancery replica forget NAME`."},
	{"replica.unregistered", warns,
		"The admin address names a server that does not answer and has not joined the other replicas.",
		"On Kubernetes, read the events and the log of its pod. On hosts, start it, or remove it from the address."},
	{"replica.behind", both,
		"The replica runs, but does not serve the newest authority document, and the next issuer waits for it. " +
			"Critical, without the grace, if it lacks a revocation or a taint.",
		"Check its status and log. Its disk may be full, or it may be unable to reach the store or an issuer's key. " +
			"If this is critical, stop it or delete its pod, so that its agents move."},
	{"replica.refused", warns,
		"The replica's status record is invalid: it was modified, or comes from another version or sealing " +
			"key.",
		"Give all replicas the same sealing key, which after a recovery is the new one, and upgrade the oldest."},

	// State and keys at rest.
	{"state.missing", criticals,
		"There is no authority document, so the server does not start.",
		"Restore it (docs/operate/recovery.md#restore-on-kubernetes, or docs/operate/recovery.md#restore-a-host), " +
			"or for a new CA run `chancery authority init`."},
	{"state.refused", criticals,
		"The document was modified, has another sealing key, or comes from a newer version. The server does " +
			"not start.",
		"Restore a matching state and sealing key. All replicas need the same key."},
	{"state.rolled-back", criticals,
		"The store has an older document than this server has seen, which could undo revocations. The server " +
			"does not start.",
		"Restore the newest state from a server or a backup (docs/operate/recovery.md#the-store-was-rolled-back), " +
			"and find out who can write to the store."},
	{"backup.stopped", warns,
		"Backups once ran, and no replica has had a recent one. A restore would lose all later changes.",
		"Check the CronJob chancery-backup on Kubernetes, chancery-backup.timer on hosts, or whatever runs them. " +
			"The next backup ends the finding. If you have stopped them on purpose, delete `last-backup` and " +
			"`backup-times` in each server's state directory."},
	{"task.failing", warns, "Work that the server does in the background has failed for 5 minutes.",
		"Fix the stated cause. The server keeps retrying."},
	{"config.unapplied", warns,
		"The server runs with other settings than its config file has.",
		"Reload or restart the server, as the finding says. `systemctl reload chancery-server` or " +
			"`chancery config reload` reloads it. On Kubernetes, `kubectl rollout restart statefulset/chancery` in its " +
			"namespace restarts all."},
	{"config.differs", warns,
		"The replicas have different rules, so the answer to a request depends on which one gets it. " +
			"An admin whom only one lists still has access.",
		"Give every server the same value of the named key, and reload or restart each. On Kubernetes, find out why " +
			"the StatefulSet's rollout has not finished."},
	{"config.invalid", warns,
		"The server or agent cannot use its config file. A reload changes nothing, and a restart would fail.",
		"Correct the file until `chancery config check` accepts it, and reload the server."},
	{"config.blank", warns, "A key of the server's config has no value, so its default applies.",
		"Give the key a value or remove it, and restart the server."},
	{"config.other-domain", warns,
		"The config names a former or future trust domain of this CA. It works, but is misleading.",
		"After the migration, set `trustDomain` to the current domain. If agents still use the " +
			"old one, add it to `trustDomainAliases`."},
	{"config.wrong-domain", criticals,
		"The config names a trust domain that this CA never had, so the server does not start with it.",
		"Undo the edit of `trustDomain`, and leave the state and its files as they are. Only `chancery trust migrate` " +
			"changes the trust domain of a CA (docs/operate/migration.md)."},
	{"mark.unusable", criticals,
		"The high-water mark is unusable, so a rollback of the store could go unnoticed. The server does not " +
			"start.",
		"Restore the file. If it is lost, follow docs/operate/recovery.md#replace-a-server-on-kubernetes or, on " +
			"hosts, remove it and run `chancery replica forget NAME` for this server."},
	{"state.unreachable", criticals, "The shared store is unreachable from here, so a server does not start.",
		"Check the address, password, certificates and permissions (docs/install/postgres.md, " +
			"docs/install/state.md), and the store itself."},
	{"sealing-key.unusable", criticals,
		"Without the sealing key the state cannot be read, and the server does not start.",
		"Restore it from its backup: on Kubernetes as the Secret chancery-sealing-key, and on hosts with mode 0600, " +
			"owned by the server's user (docs/operate/recovery.md#the-sealing-key-is-lost)."},
	{"bundle-key.unusable", criticals,
		"Bundles are not signed. Agents that pinned the bundle key keep their last roots and CRLs.",
		"Restore an export from before the damage (docs/operate/recovery.md#the-bundle-key-is-lost). Issuance " +
			"continues meanwhile."},
	{"bundle-key.waiting", warns, "The old bundle key stays in use. Nothing fails meanwhile.",
		"Start or forget the named replicas. `chancery bundle-key abort` gives up."},
	{"sealing-key.beside-state", warns, "Anyone with a copy of this directory, such as a backup, has the CA's keys.",
		"Move the key to other storage, such as a tmpfs filled by a secrets manager, and set " +
			"state.sealingKey."},
	{"passphrase.beside-keys", warns, "Anyone with a copy of this directory, such as a backup, has the CA's keys.",
		"Move the passphrase to other storage, and set keys.passphraseFile."},
	{"roots-file.missing", warns, "New agents need this file.",
		"Write the output of `chancery authority show -o pem` to it."},
	{"roots-file.differs", warns, "Agents that use this file will reject this server, or trust others.",
		"Find out who changed it; `chancery authority show -o pem` prints the roots."},

	// Host.
	{"file.exposed", both, "Other users can read a secret (critical; the server refuses most such files) or a log.",
		"`chmod` it to the stated mode. Treat a secret in it as compromised."},
	{"file.writable", warns, "Other users can write a file that the CA depends on " +
		"(docs/security/threat-model.md#files-on-hosts).",
		"`chmod` it to the stated mode."},
	{"file.unreadable", both, "A file is missing or unreadable. Critical if the server cannot start without it.",
		"Create it, and give the server's user read permission."},
	{"file.owner", warns,
		"The file has another owner than the state, usually because root copied it or ran a command. The " +
			"server or agent may be unable to open it.",
		"As root, run `chown -h USER: FILE` with the state's owner."},
	{"folder.writable", warns, "Other users can replace the files in the directory, including admin.sock.",
		"Run `chmod go-w` on it. Its owner must be the server's user, or root if the server writes nothing there."},
	{"place.volatile", warns, "The path is on a tmpfs, and is lost at a reboot.",
		"Use a path on a disk."},
	{"disk.low", both,
		"Issuance stops when the disk is full. Warning below 1 GiB (or a tenth, if less) or 5 % of inodes; " +
			"critical below 100 MiB (or a fiftieth) or 1 %. Also a warning if it will be full within 7 days.",
		"Free some space, or set or lower `logs.retention`. On Kubernetes, you can also expand the server's " +
			"PersistentVolumeClaim."},
	{"logs.pruned-early", warns,
		"The oldest log entries were deleted within the last day to keep the disk below `logs.maxDiskPercent`.",
		"Expand the volume, or lower `logs.retention` to what fits."},
	{"capacity.low", both, "At least 70 % of a fixed limit is in use; critical from 95 %.",
		"Look up the limit's name in docs/reference/limits.md, which gives its effect and the remedy."},
	{"clock.behind", warns,
		"A file or a replica's status record is dated in the future. This clock is behind, or the one that " +
			"wrote it was ahead.",
		"Check the clocks (`timedatectl`, NTP). If they are right now, nothing else is needed."},
	{"clock.wrong", both,
		"The named clock is over a minute from the majority of the replicas and the store. Such a replica neither " +
			"issues nor leads, and reports this as critical. If the store's clock is behind, nothing is pruned.",
		"Correct that clock (`timedatectl`, NTP). Everything then recovers by itself."},
	{"clock.disputed", criticals,
		"Clocks differ by over a minute, and none has a majority. The replica issues but does not lead, so the " +
			"issuer may not be renewed.",
		"Compare each named host with a reliable time source, and correct the wrong one."},
	{"revocation.future", warns,
		"A revocation was made while the clock was ahead, or the clock is behind now. Without an issuance log, it " +
			"also covers new certificates.",
		"Check the clock. If it is right, wait for the stated time, or use another node or identity until then."},
	{"clock.jumped", warns,
		"The clock jumped forward or the machine was suspended, and no other clock confirms the time. Root " +
			"rotations and pruning wait for as long as the jump, up to a day.",
		"Check the clock (`timedatectl`). If it is right, wait, or restart the server."},

	// Agent.
	{"node.no-agent", both,
		"New pods on the node get no identity, and running ones cannot renew. Critical if its agent pod is " +
			"connected to no replica; a warning if it has no agent pod.",
		"If the node is up, read the agent's log. If it is gone, delete its Node. Without an agent pod, check the " +
			"DaemonSet's events, nodeSelector and tolerations."},
	{"agent.failing", both,
		"A connected agent cannot get or renew an SVID. Critical if a workload has no valid one, or a new " +
			"workload would get none.",
		"Fix the stated cause. `chancery why NAMESPACE/POD` examines one pod, and `chancery why MACHINE` one machine."},
	{"agent.unsupported", criticals,
		"The servers send no updates to an agent from before 0.9.0. It keeps serving, but its workloads get no " +
			"revocations, new roots or policies.",
		"Upgrade the named agents (docs/install/upgrades.md). The finding ends 2 minutes after their last attempt."},
	{"agent.reported", warns,
		"Agents have found a problem with their own token, roots or enrollment. The quoted text and the time are " +
			"their claims, which the server cannot verify.",
		"Run `chancery doctor` beside a named agent, or look up the reported ID in docs/reference/findings.md."},
	{"pod.annotation", warns,
		"A pod is refused an SVID because of its own `chancery.dev/svid-ttl` or `chancery.dev/key-type`. Other pods " +
			"are not affected.",
		"Correct the annotation in the pod's template, or add the key type to `profile.keyTypes` " +
			"(docs/identities/use-an-identity.md#key-types-and-lifetimes)."},
	{"program.failing", both,
		"A program does not use what its agent delivers: its reload fails, its pod cannot get its signal, its writer " +
			"has died, it rejects an update or a certificate, it reads a `crl.pem` that lacks a CA, or it still serves " +
			"an SVID that was replaced. Critical if that SVID has expired.",
		"Correct the named program's configuration or its reload (docs/operate/rotation.md#probes). `chancery why " +
			"NAMESPACE/POD` or `chancery why MACHINE` has the details. For a writer that has died, see " +
			"docs/identities/files.md#a-dead-writer. " + rescueStale},
	{"program.stale-roots", warns,
		"A probe shows that a program lacks the new roots, or access times suggest it. Such a program still trusts " +
			"the old root, and accepts peers under a new one only through a cross-certificate.",
		"Restart the program, and make its reload read the roots (docs/identities/files.md#stale-readers). " +
			"`chancery rotate plan --root` lists each program with the reason. " + rescueStale},
	{"agent.disk", warns,
		"An agent cannot write one of its files. It delivers new SVIDs only while it reaches a server. After a " +
			"restart it may load outdated state, and rotations wait until its SVIDs expire.",
		"Free or repair the disk with the named file, or delete a damaged cache key. The agent needs no restart " +
			"(docs/operate/outages.md#an-agents-disk)."},
	{"agent.undelivered", both,
		"A connected workload lacks the SVID that its agent has for it. Critical if it has no valid one, or if " +
			"the agent has lost its socket.",
		"Fix the stated cause. Restart a program that hangs, or an agent that has lost its socket. `chancery why " +
			"NAMESPACE/POD` or `chancery why MACHINE` has the details."},
	{"machine.copied", warns,
		"Two running agents use one enrollment, so the machine was cloned or its key was stolen. Both get its " +
			"identities.",
		"On a clone, stop the agent, empty its state directory and join under another name. If an address is " +
			"not yours, run `chancery machine evict NAME`, and enroll the machine again."},
	{"agent.fallback", warns,
		"An agent cannot take or store an update, and keeps what it had. Its workloads may accept a withdrawn key or " +
			"identity, or miss a policy.",
		"Fix the stated cause; the agent's log has the details. If the agent does not respond, restart it."},
	{"agent.rejects-ca", warns,
		"An agent or another client does not trust this CA, so it gets no new certificates, roots or CRLs. Its " +
			"clock or the server's may be wrong, or it may have pinned another CA, or have stale roots.",
		"Read its log, and compare its clock with the server's (`timedatectl`); a wrong clock needs only " +
			"correcting. " +
			"If the CA was replaced by mistake, restore it (docs/operate/recovery.md). If only its bundle key is " +
			"new, change the agent's pin " +
			"(docs/security/stolen-server.md#the-bundle-key). For a new CA, update the agent's serverRoots, " +
			"delete its `bundle` file and restart it; a machine must join again. On Kubernetes, follow " +
			"docs/operate/recovery.md#create-a-new-ca."},
	{"identity.ambiguous", warns,
		"Policies find `/ns/NAMESPACE/` and `/sa/ACCOUNT` anywhere in an ID. So these identities get the access of a " +
			"namespace or a service account with which their path does not begin.",
		"Delete the entry, and run `chancery revoke SPIFFE-ID`. If that access is intended, a scope can allow it, " +
			"but the scope's admins then get it too (docs/operate/admin.md#namespaces-in-a-path)."},
	{"machine.unknown", warns,
		"Callers claim to be machines that enrolled after the restored backup. They get no SVIDs and no new " +
			"roots. The server lacks their keys, so it cannot verify the names.",
		"Enroll each of these machines again if it is yours, starting with `chancery join-token create --name NAME` " +
			"(docs/operate/recovery.md#machines-that-enrolled-after-the-backup). " +
			"Unless you have recovered from a " +
			"theft since, a later backup also brings them back."},
	{"agent.disconnected", warns,
		"The sidecar agent of a running pod is connected to no replica, so it may be unable to renew.",
		"Read the agent's log, and check the pod's network."},
	{"agent.down", criticals, "No agent responds on the socket, so proxies get no identity.",
		"Start it, and read its log for why it exited."},
	{"agent.no-identity", criticals, "The agent is running, but has no identity or is not ready.",
		"See its log and the other findings. Check the server, the token and the roots."},
	{"svid.ending", both,
		"SVID renewal is failing. Warning below a third of the lifetime; critical below a tenth or after " +
			"expiry.",
		"See the agent's log and the other findings. Check the server and the token."},
	{"enrollment.unusable", criticals, "Without an enrollment a machine's agent does not start.",
		"Run `chancery join TOKEN`, with --force if the enrollment is damaged."},
	{"token.unusable", criticals,
		"Without a token the agent gets no first identity, and can renew only within maxRenewalAge.",
		"Mount a projected service-account token that the agent's user can read."},
	{"token.ending", both,
		"The token is not being refreshed. Warning below a tenth of its lifetime; critical after expiry.",
		"Check that it comes from a projected volume, and that the kubelet is healthy."},
	{"token.other-account", warns, "A token gets only its own service account's identity, unless it is a node agent's.",
		"Make `identity` match the token's service account."},
	{"roots.unusable", criticals, "The agent cannot verify its server.",
		"Copy roots.pem from the server again."},
	{"roots.outdated", warns,
		"The agent verifies the server with its cached bundle, but serverRoots no longer does. A new agent, " +
			"or one that loses its `bundle` file, would fail.",
		"Write the output of `chancery authority show -o pem` to the named file; no restart is needed. If the " +
			"roots were not rotated, find out who changed the file."},
	{"server.unreachable", both, "The agent cannot reach this server. Critical if it can reach no other.",
		"Check the address, the network and that the server is running."},
	{"server.unverified", criticals, "The peer is not a server of this trust domain, so the agent does not use it.",
		"If the roots were rotated while the agent was down, write the output of `chancery authority show -o " +
			"pem` to serverRoots. Otherwise check the address in `server`, and the pin file beside serverRoots: the " +
			"connection may be intercepted."},
})

const rescueStale = "If it has only the old root, and `chancery rotate status` lists a cross-certificate from that " +
	"root, `chancery rotate cross-certificate resume` rescues it, but breaks java-spiffe."
