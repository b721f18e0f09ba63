// Package trafficv1 holds the admin API behind `chancery why --from POD --to SERVICE`.
package adminv1

//go:generate sh ../../../api/generate.sh chancery_traffic.proto
