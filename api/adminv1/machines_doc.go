// Package machinesv1 holds the generated types of machine enrollment and its admin service.
package adminv1

//go:generate sh ../../../api/generate.sh chancery_machines.proto
