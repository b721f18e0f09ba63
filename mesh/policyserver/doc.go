// Package policyserver reads policies from files and clusters, supplies them to agents, writes their statuses, and
// serves the admission webhook and the policy admin RPCs.
//
// A Controller assembles the parts. The sources pass their objects to the Intake, which applies quotas, adds JWT keys
// and feeds the attachers that compute each workload's set. Coverage, Health, Admin and the status writers report on
// those.
//
// A cluster's agents get nothing until its sources have synced, because a partial set could lack a denial. Package
// policy decides what an object means, and package policy/percluster which cluster's objects apply.
//
// A workload beyond its namespace's quota, and a machine's workload without a WorkloadEntry, gets a denial instead of a
// set. An agent that kept its previous set would miss new denials.
package policyserver
