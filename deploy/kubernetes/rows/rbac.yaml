# Lets servers store machines, join tokens and registrations outside the authority document, which holds only about
# 3,000 of them. See docs/install/state.md.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: chancery-rows
  namespace: chancery-state
rules:
- apiGroups: [""]
  resources: [secrets]
  verbs: [get, create, patch] # with names, create permits only server-side apply
  resourceNames: [
    chancery-state-rows-0, chancery-state-rows-1, chancery-state-rows-2, chancery-state-rows-3, chancery-state-rows-4,
    chancery-state-rows-5, chancery-state-rows-6, chancery-state-rows-7, chancery-state-rows-8, chancery-state-rows-9,
    chancery-state-rows-10, chancery-state-rows-11, chancery-state-rows-12, chancery-state-rows-13,
    chancery-state-rows-14, chancery-state-rows-15, chancery-state-rows-16, chancery-state-rows-17,
    chancery-state-rows-18, chancery-state-rows-19, chancery-state-rows-20, chancery-state-rows-21,
    chancery-state-rows-22, chancery-state-rows-23, chancery-state-rows-24, chancery-state-rows-25,
    chancery-state-rows-26, chancery-state-rows-27, chancery-state-rows-28, chancery-state-rows-29,
    chancery-state-rows-30, chancery-state-rows-31, chancery-state-rows-32, chancery-state-rows-33,
    chancery-state-rows-34, chancery-state-rows-35, chancery-state-rows-36, chancery-state-rows-37,
    chancery-state-rows-38, chancery-state-rows-39, chancery-state-rows-40, chancery-state-rows-41,
    chancery-state-rows-42, chancery-state-rows-43, chancery-state-rows-44, chancery-state-rows-45,
    chancery-state-rows-46, chancery-state-rows-47, chancery-state-rows-48, chancery-state-rows-49,
    chancery-state-rows-50, chancery-state-rows-51, chancery-state-rows-52, chancery-state-rows-53,
    chancery-state-rows-54, chancery-state-rows-55, chancery-state-rows-56, chancery-state-rows-57,
    chancery-state-rows-58, chancery-state-rows-59, chancery-state-rows-60, chancery-state-rows-61,
    chancery-state-rows-62, chancery-state-rows-63, chancery-state-rows-64, chancery-state-rows-65,
    chancery-state-rows-66, chancery-state-rows-67, chancery-state-rows-68, chancery-state-rows-69,
    chancery-state-rows-70, chancery-state-rows-71, chancery-state-rows-72, chancery-state-rows-73,
    chancery-state-rows-74, chancery-state-rows-75, chancery-state-rows-76, chancery-state-rows-77,
    chancery-state-rows-78, chancery-state-rows-79, chancery-state-rows-80, chancery-state-rows-81,
    chancery-state-rows-82, chancery-state-rows-83, chancery-state-rows-84, chancery-state-rows-85,
    chancery-state-rows-86, chancery-state-rows-87, chancery-state-rows-88, chancery-state-rows-89,
    chancery-state-rows-90, chancery-state-rows-91, chancery-state-rows-92, chancery-state-rows-93,
    chancery-state-rows-94, chancery-state-rows-95, chancery-state-rows-96, chancery-state-rows-97,
    chancery-state-rows-98, chancery-state-rows-99, chancery-state-rows-100, chancery-state-rows-101,
    chancery-state-rows-102, chancery-state-rows-103, chancery-state-rows-104, chancery-state-rows-105,
    chancery-state-rows-106, chancery-state-rows-107, chancery-state-rows-108, chancery-state-rows-109,
    chancery-state-rows-110, chancery-state-rows-111, chancery-state-rows-112, chancery-state-rows-113,
    chancery-state-rows-114, chancery-state-rows-115, chancery-state-rows-116, chancery-state-rows-117,
    chancery-state-rows-118, chancery-state-rows-119, chancery-state-rows-120, chancery-state-rows-121,
    chancery-state-rows-122, chancery-state-rows-123, chancery-state-rows-124, chancery-state-rows-125,
    chancery-state-rows-126, chancery-state-rows-127]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: chancery-rows
  namespace: chancery-state
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: chancery-rows}
subjects:
- {kind: ServiceAccount, name: chancery, namespace: chancery}
