// Package policy implements `chancery policy`, which validates, explains, tests, compares, replays and compiles
// policies from files, a cluster or a running server.
//
// Every decision comes from policy.Effective. Input that cannot be read is reported, never skipped silently.
//
// # Sources
//
// Every command except `test` and `status` can combine policies from files, a cluster and a running server. An object
// in a file overrides the object of the same name from the other sources. `--mesh-config` accepts Istio's mesh config,
// or the ConfigMap that contains it.
//
// Files are YAML or JSON, in UTF-8 or in UTF-16 with a byte order mark. Separate objects with `---`, or use a `List`.
//
// The commands and the server build Kustomize directories:
//
//   - If a path contains several kustomizations, Chancery builds those that no other one includes, also nested ones. If
//     two overlays define the same policy differently, give the path of one overlay.
//   - Chancery skips files that no kustomization lists, and reports their mesh objects. Chancery still reads
//     `chancery.dev` documents in them.
//   - Remote resources, Helm charts and plugins are errors, except for simple built-in transformers. If your
//     kustomization needs one of them, build it yourself: `kustomize build DIR | chancery policy check -`. `check`
//     alone continues without remote resources, charts and the patches for their objects, and warns of each.
//
// A server refuses a file that is not a manifest, such as `renovate.json`, although the commands pass over it.
//
// # Workloads
//
// To find out which policies apply, the commands need to know your workloads. They read Pods, their built-in
// controllers such as Deployments and CronJobs, and WorkloadEntries in files.
//
//   - A port's protocol comes from the `appProtocol` or port name of a Service that selects the workload, as in Istio.
//     Without one, it comes from the name of the container port.
//   - With `--kubeconfig`, you need permission to list pods, policies, Services, ServiceEntries and Namespaces. With
//     `--allow-incomplete`, pods and policies are enough.
//   - For `check`, a server lists the pods and Services of its clusters and of `mesh.files`. It also sends the warnings
//     about its other mesh objects. If it may not list a cluster, or that has over 20,000 pods, a note says that the
//     ports there were not checked.
//
// A Workload document describes a workload directly. Unknown fields are an error, and its `metadata` may have Linkerd's
// annotations.
//
//	apiVersion: chancery.dev/v1
//	kind: Workload
//	metadata: {name: cart, namespace: shop, labels: {app: cart}}
//	serviceAccount: cart
//	ports: [{port: 8080, name: web, probes: [/ready]}, {port: 9090, protocol: tcp}]   # default: http
//	gateway: {name: waypoint, class: istio-waypoint, waypoint: true, services: [{kind: Service, name: cart}]}   # optional
//
// In commands, refer to a workload by the name of its controller or its pod. You can also use its service account or
// its `app` label, if no other workload has the same one.
//
// # Decisions
//
// A DISABLE port denies HTTP over mTLS. A TCP connection over mTLS to a DISABLE port continues, but has no identity. An
// object that has never been valid denies all traffic to its whole namespace if its target cannot be read.
//
// # diff and simulate
//
// `diff` generates sample requests from the changed rules, and prints those that the two sets of policies decide
// differently. A request that it did not generate may be decided differently too. A comparison can reach `--max-steps`
// if you edit thousands of Linkerd's policies on one port.
//
// `simulate` compares each decision with what the proxy did at the time. A 401 or 403 whose details name no filter may
// have come from either the proxy or the application. The summary counts such a line under "no logged outcome".
//
// It skips the messages of Envoy, Chancery and Istio's agent, outbound calls, and the denials of revoked callers. If the
// log has an entry of a proxy that the agent configures, it also skips every line that has none of Envoy's own field
// names and is no broken JSON object, as the output of another container.
//
// With `--exit-code`, the command exits with 1 if any decision changes. It then also exits with 1 if a line is
// undetermined or has no logged outcome, unless you pass `--allow-incomplete`.
//
// # Status in the cluster
//
// In the cluster, each object's status has the conditions `Accepted`, `Attached` and `Programmed`, with the reasons in
// docs/reference/reason-codes.md. Linkerd's kinds have further conditions. The leader writes the conditions. With the
// chart, it does so for Istio's kinds only if you set `policy.writeStatus=true`. `Programmed` counts only the leader's
// agents, so with several replicas, rely on `policy status`.
//
// The leader reports the problems of policies and of the mesh's objects as Kubernetes Events, which `kubectl describe`
// shows. The Events of cluster-scoped objects are in the namespace `default`. `deploy/kubernetes/events` has the RBAC
// rule that the server needs.
//
// The server fetches the keys of token issuers (`jwksUri`); agents and proxies never do. A new key works within a
// minute. The server keeps the last keys while an issuer is down, and across its own restarts.
//
// The webhook makes kubectl print the warnings of valid objects, with the lints that need no other object.
//
// # JSON of status
//
// With `-o json`, the output of `policy status` has these fields:
//
//   - `generation`: the generation of the first replica's policies.
//   - `omitted`: how many objects the list leaves out.
//   - `trouble`: the errors of sources that the server cannot read.
//   - `warnings`: objects in policy files that are not enforced.
//   - `unknown`: what the command could not find out, such as the proxies of a replica that did not answer.
//   - `policies`: the objects, each with the fields below.
//
// Each object in the list of policies has these fields:
//
//   - `ref`: the object's `kind`, `namespace` and `name`, and its `group` unless it is one of Istio's kinds.
//   - `source`: where the server read the object.
//   - `accepted`: the object is valid.
//   - `lastGood`: the object is invalid, and its last valid version is in effect.
//   - `ignored`: the object is an invalid dry run or AUDIT policy, and has no effect.
//   - `attached`, `examples`: how many workloads the object selects, and some of their names.
//   - `enforcement`: the selected workloads, grouped by `enforcer` and `outcome`. Each group has `workloads`,
//     `examples` and a `reason`. `expected` marks a group that is not protected but raises no finding.
//   - `errors`, `warnings`, `unresolved`: problems, each with a `field` and a `message`. `unresolved` lists references
//     to missing or invalid objects.
//   - `agents`: how many workloads have received the object through an agent.
//   - `acknowledged`: how many of those have had it accepted by all their proxies.
//   - `rejections`: proxies' rejections, each with `resource`, `consumer`, `why` and `generation`.
//
// # Limits
//
//   - Namespaces have quotas, and files have size limits. Expanding a file's YAML aliases may add at most 4 MiB to it.
//     The schemas of large CRDs do not count towards the limit of a kustomize build.
//   - Commands print up to 200 results of each kind, or 10,000 with `-o json`, and give the number of the rest.
//   - Later releases may add fields to the JSON output, but never remove one.
package policy
