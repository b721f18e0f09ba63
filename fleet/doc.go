// Package fleet connects a parent CA and the downstream servers that follow it.
//
// The leader of each downstream server keeps one stream to any replica of the parent. The parent sends its roots,
// taints, rotation and revocations, and the CRLs of all clusters, signed by its bundle key. The downstream server sends
// its report and its own CRLs. Each side stores what it receives in its authority document, from which its other
// replicas, its gates and its agents get it. Package rotate/phases decides what follows from that.
//
// A downstream server is not trusted. Its report affects only the gates that wait for it. Its CRLs are verified,
// limited and never replaced by older ones, and their absence affects only its own certificates.
//
// Because both sides store what they receive, the gates stay pure functions of the document, and replicas still never
// call each other.
//
// A cluster joins like a machine, with a single-use token, and then authenticates with its bundle key, which all its
// replicas and backups have. A service account token would need the cluster's token keys at the parent, and would let
// that cluster get any SVID there.
//
// # Following
//
// A downstream server follows if its config has the parent's pin as bundleKey; a file roots.pem.pin is not enough. It
// removes every root that the parent does not list. It issues nothing until it has roots that the pinned key has
// signed, so an outdated root in its config does no harm. Neither side needs siblings, and the parent never connects to
// a cluster. Until a server follows, the parent knows it only by its service account, which several clusters may share.
//
// If bundleKey changes without stolenBundleKey, the cluster taints nothing, and moves to the other parent's root only
// if its config has siblings. The earlier values undo such a mistake, but calls to other clusters fail meanwhile, and
// the other parent's revocations stay in effect. With stolenBundleKey, the cluster taints every root that the new
// parent does not list, and never accepts the old pin again. Under a new parent CA, a cluster that joined with a token
// also needs a new token. The cluster's agents need no change in any of these cases.
//
// Without downstreamAccount, an attacker who controls a listed cluster's API server can get an SVID of any service
// account from the parent, until that cluster is removed from the config. The attacker can also get an issuer for any
// other account under issuers, and the role of a service account in admins or viewers. Once the cluster's server
// follows, such a role is available only from the parent's inCluster or kubernetesAdmins cluster.
//
// # Reports and rotations
//
// A cluster's leader reports its five most severe findings every 30 s. Rotations wait for a cluster until its issuer
// expires, plus up to 1/16 of that issuer's lifetime.
//
// A cluster refuses the rotate commands start, abort, rollback, undo, issue and deadline. It needs retire only if it
// cannot reach the parent. After the deadline of a compromise rotation, lagging clusters, replicas and connected agents
// get one grace period of 30 s for all phases together. A lower rotation.reissueRate makes that rotation take longer. A
// cluster that was left behind catches up by itself, even after several rotations or after its issuer has expired.
//
// The parent's issuer lifetime for a cluster overrules the cluster's own parent.lifetime, and a later `downstream add`
// keeps it. Under an external root, the parent asks for path length 1 only while it has clusters, so it replaces its
// issuer when the first cluster is added. cert-manager's CA issuer sets no path length. A cluster then works without
// the parent for at least half of the intermediate's lifetime or half of its own issuer's, whichever is shorter.
//
// # Restores
//
// A restored cluster adopts the parent's current roots and revocations. If the parent has since removed the root in its
// backup, it changes to the current root, and workloads whose agents are disconnected reject its new certificates until
// those agents return.
//
// If the parent is restored from before a root rotation, the clusters report parent.other-root and rotate back. If that
// rotation was for a compromise and the parent's store was lost, they refuse the stolen root. Calls between them and
// the parent's workloads then fail until the parent repeats the rotation.
//
// # Forgotten clusters
//
// The parent removes the record of a forgotten cluster an hour after its last issuer has expired, and no sooner than an
// hour after the command. Its earlier key stays refused, so its servers make a new one when it is added again. They do
// the same if they get the token of `downstream add --replace`. The record of a cluster with a service account stays,
// because the config would admit it again; the admin removes it from clusters, and then runs `downstream allow`. After
// allow for such a cluster, the parent has no record of it until it reconnects, and revoke does not name it meanwhile.
//
// # CRLs
//
// Proxies get the CRLs of all clusters while any certificate is revoked, and otherwise none. A cluster's new issuer
// signs only after every other cluster has its CRL. While nothing is revoked, it does not wait for a cluster that has
// been silent for 10 minutes.
//
// In a cluster, revoke exits with 2 until the parent has confirmed the CRL, and the server keeps trying. At the parent,
// it exits with 2 while an issuer is valid whose CA was forgotten, replaced, or restored from a backup that lacks it.
//
// The CRLs that the parent passes between the clusters list at most 8,000 certificates together. Half of that space is
// reserved, in equal parts for each cluster. The parent also passes on up to 10,000 of its own revoked certificates.
// Each cluster has up to three CRLs. If the fleet has more than 100, an agent's crl.pem has the other clusters' CRLs
// only while something is revoked. A sibling of the parent gets only the parent's own CRLs.
//
// # Federated bundles and machine IDs
//
// Each bundle that the parent fetches, imports or forgets reaches the connected clusters within seconds, and `trust
// show` there names the parent as its source. A cluster that has the domain in its own federation config uses what it
// fetches instead. An unknown root in a cluster does not make the parent fetch early; `trust refresh` at the parent
// does.
//
// The parent compares the IDs of its own machines and those of all clusters, except for IDs that are meant to be
// shared, such as those of service accounts. The compressed IDs may take 512 KiB for each cluster. Together they may
// take 1 MiB, and at most an eighth of the limit of the parent's authority document.
//
// # Stop following
//
// A cluster stops following if its admins must approve each new root themselves. It then gets only its issuers from the
// parent, and must authenticate with service account tokens. Do this while no root rotation runs:
//
//  1. In the cluster's config, replace bundleKey with serverRoots (docs/move-in/existing-ca.md#another-chancery).
//  2. At the parent, run `chancery downstream forget NAME`, so that rotations stop waiting for the cluster's reports.
//     That also blocks the cluster.
//  3. At the parent, run `chancery downstream allow NAME`. It deletes the follower's record, and with it the block.
//  4. List the server in the parent's siblings, or proxies get no CRLs (docs/operate/revocation.md#other-chancerys).
package fleet
