// Package isolation tests that namespaces and clusters do not interfere.
//
// Two tenants write random objects of every kind to a real API server, with no schema and no webhook to stop them.
// Meanwhile, clients follow the configuration of two other namespaces over ADS, ECDS, WDS and Linkerd's API. No
// response may change it. In a second test, the objects are written to those same namespaces in another cluster of the
// server, which is then lost. In a third, that cluster exports Services. In a fourth, a tenant's Services list the
// others' pods. ISOLATION_SEED=N repeats a run, and CHANCERY_FULL=1 makes it longer.
package isolation
