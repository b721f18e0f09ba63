// Package fleetv1 holds the admin API from which `chancery status` learns about agents and nodes.
package adminv1

//go:generate sh ../../../api/generate.sh chancery_fleet.proto
