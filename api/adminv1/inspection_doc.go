// Package inspectionv1 holds the admin API behind `chancery why` and the console.
package adminv1

//go:generate sh ../../../api/generate.sh chancery_inspection.proto
