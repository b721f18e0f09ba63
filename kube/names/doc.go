// Package names has the names that Chancery uses in Kubernetes: the objects of an installation, as the chart and the
// plain manifests create them, and the annotations with which a pod chooses how its X.509-SVIDs are issued and checked.
package names
