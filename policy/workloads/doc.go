// Package workloads reads workloads from Kubernetes objects or Workload documents, merges duplicates, and finds a
// workload by the name that a user typed. An ambiguous name is an error that lists the candidates.
package workloads
