// Package registrationsv1 holds the generated types of the admin service for registrations.
package adminv1

//go:generate sh ../../../api/generate.sh chancery_registrations_admin.proto
