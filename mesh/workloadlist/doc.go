// Package workloadlist pages the workloads of a policy export, and sums up how far policies protect them. Each replica
// applies it to its own pods. The console joins the results.
//
// A workload is the set of pods with the same name of their workload, service account and labels. Volatile labels, such
// as pod-template-hash, differ between the pods of one workload, and are ignored unless a policy mentions them. The
// parameter volatile always lists those that a policy mentions.
package workloadlist
