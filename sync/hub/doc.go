// Package hub implements the server side of the Sync stream. It tracks the connected agents, what each was sent and has
// acknowledged, and what each reports serving.
//
// Roots, CRLs and federated bundles go to all agents, as one versioned update. A stream gets the newest update and
// skips older ones, so a slow agent delays no other. Versions start at the process's start time, so that they grow
// across restarts, and an acknowledgement counts only for a version sent on its own stream. Everything else, such as
// secure naming and a node's pods, goes only to subscribers; see resourceType. An Extension adds further resources.
//
// Agents witness the issuance logs. Every update and every issued certificate brings them the latest checkpoints. If
// nothing else is sent, they get new ones within five minutes, plus a second for each 1,000 agents. Above 1.9 MB of
// roots and CRLs, each further 64 kB adds 10 s. Such an update keeps its version, so agents do not answer it.
//
// Streams and reports are limited, in total and per quota key. That is an identity together with the node, pod or
// address that it calls from. Reports are unverified and authorize nothing. A revoked identity may keep its stream: the
// data is public, and an agent that serves other workloads still needs the CRLs.
//
// The stream of an agent that is too old is refused, and nothing in its first request counts; see package syncwire
// and Refusals. The first update does not wait for a request, so such an agent may still receive that one.
package hub
