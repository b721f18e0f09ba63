# The source of docs/reference/reason-codes.md. After a change, run: go test ./test/reference -update
introduction: |
  When Chancery refuses a request, it gives a reason code beside the message. This page explains every code. The
  [findings](findings.md) of `chancery status` and the [exit codes](../operate/operations.md#exit-codes) of commands have pages of
  their own.

  Programs should test the code and not the message, whose wording can change. A server's gRPC errors, and those of the
  Broker API, carry the code in a `google.rpc.ErrorInfo` detail.

sections:
- title: Certificate requests
  introduction: |
    A server gives these codes when it refuses an X.509-SVID or a JWT-SVID. They appear in the caller's error, in the audit
    log and in the output of [`chancery why`](../operate/troubleshoot.md). Linkerd's proxies get
    [the gRPC status codes that Linkerd defines](../move-in/linkerd.md).
  codes:
  - code: NO_CREDENTIAL
    cause: >-
      The request has neither a token nor a client certificate. Machines, and clusters that request an issuer, must
      always send a token.
    remedy: Check that the caller's token file exists and is not empty.
  - code: TOKEN_MALFORMED
    cause: The token is not a signed JWT, is too large, or lacks a required claim.
    remedy: Check that the token file holds one token and nothing else.
  - code: TOKEN_KEY_UNKNOWN
    cause: None of the issuer's keys has the token's key ID and algorithm.
    remedy: Check that the token is from this cluster. If the cluster has a `jwksFile`, update it.
  - code: TOKEN_SIGNATURE
    cause: The token's signature does not verify.
    remedy: Get a new token, and check that the server has the keys of the right cluster.
  - code: TOKEN_ISSUER
    cause: The token's `iss` claim is not an issuer that the server accepts.
    remedy: Correct the cluster's `issuer`, or add the value to `additionalIssuers`.
  - code: TOKEN_AUDIENCE
    cause: The token has none of the accepted audiences. A pod's default token is refused for this reason.
    remedy: Give the pod a projected token with one of the cluster's `audiences`.
  - code: TOKEN_EXPIRED
    cause: >-
      The token has expired or is not valid yet. An enrolled machine gets this code if its clock is more than 5 minutes
      off.
    remedy: Check that the token file is refreshed, and [compare the clocks](../operate/outages.md#clock-skew).
  - code: TOKEN_REVIEW_REFUSED
    cause: The server asked the Kubernetes API server about the token, and the API server rejected it.
    remedy: Read the API server's answer in the message. Check that the pod and its service account still exist.
  - code: TOKEN_NOT_POD_BOUND
    cause: The token is not bound to a pod. A plain `kubectl create token` makes such a token.
    remedy: >-
      Use a pod's projected service account token. For a caller that is not a pod, [enroll a machine](../identities/machines.md), or
      set the cluster's `allowUnboundTokens`. A node agent always needs a bound token.
  - code: CLUSTER_UNKNOWN
    cause: >-
      The caller named a cluster that is not in the server's config, or that its credential does not belong to. A
      cluster that runs its own CA gets no SVIDs from its parent.
    remedy: Set the caller's cluster to a `name` in the server's `clusters`.
  - code: SERVICE_ACCOUNT_GONE
    cause: The token's service account was deleted, or was created again with a new UID.
    remedy: Create the service account if it is missing. Replace a pod that presents its own token.
  - code: POD_GONE
    cause: The caller's pod has terminated, was deleted, or was replaced by another pod of the same name.
    remedy: Nothing, if the pod is shutting down. Otherwise find out who still uses its token.
  - code: POD_MISMATCH
    cause: The pod has another service account, namespace or node than the credential says.
    remedy: Replace the pod. If the code recurs, find out who presents the credential.
  - code: POD_UNKNOWN
    cause: The server has not seen the pod yet, and cannot look up the pod or its service account.
    remedy: Clients retry. If the code persists, check the server's [access to the API server](../operate/outages.md).
  - code: NOT_A_NODE_AGENT
    cause: The caller requested the identity of another pod, but is not a node agent.
    remedy: Add the agent's service account to the cluster's `nodeAgents`.
  - code: POD_NOT_ON_NODE
    cause: A node agent requested the identity of a pod that does not run on its node.
    remedy: Nothing, if the pod was just deleted. Otherwise compare the nodes of the pod and the agent.
  - code: PODS_NOT_WATCHED
    cause: >-
      The caller requested the identity of another pod, but the server has no node agents or no pod watch for that
      cluster.
    remedy: >-
      If the caller is a node agent, give the server access to the API server and set `nodeAgents`. Otherwise correct
      the identity that the caller requests.
  - code: SVID_INVALID
    cause: The client certificate does not verify, is not a workload's SVID, or is not from an issuer of this CA.
    remedy: Authenticate with a token.
  - code: SVID_REVOKED
    cause: The client certificate is revoked.
    remedy: Authenticate with a token.
  - code: SVID_ISSUER_TAINTED
    cause: The client certificate chains to a root only through a key that was marked as compromised.
    remedy: Authenticate with a token.
  - code: ATTESTATION_TOO_OLD
    cause: >-
      The caller has renewed with its certificate alone for too long. The message says after what time a token is
      required.
    remedy: Give the caller a valid token.
  - code: IDENTITY_NOT_ALLOWED
    cause: The requested SPIFFE ID is malformed, is reserved, is outside `profile.idPaths`, or is not the caller's.
    remedy: Request the ID of the pod's service account, or change the machine's ID or the server's profile.
  - code: IDENTITY_REVOKED
    cause: An admin has revoked the SPIFFE ID.
    remedy: See `chancery revoke list`, and [restore the identity](../operate/revocation.md) if it may be used again.
  - code: TRUST_DOMAIN_NOT_NOW
    cause: >-
      The requested ID is in a trust domain that the server does not issue in this phase of a [migration](../operate/migration.md).
    remedy: Configure the caller with the trust domain in the message.
  - code: REGISTRATION_UNKNOWN
    cause: A machine requested a registration that does not exist, or that is for other machines.
    remedy: See `chancery registration list`.
  - code: CSR_INVALID
    cause: >-
      The certificate signing request does not parse, is too large, has a wrong signature, or has a key that the server
      refuses.
    remedy: Correct what the message names.
  - code: CSR_NAMES
    cause: The names in the certificate signing request differ from the caller's identity.
    remedy: Request the identity in the message. Check the client's trust domain.
  - code: KEY_TYPE
    cause: The issuer, the profile or the workload's choice requires another type of key.
    remedy: Repeat the request with the type in the message. Chancery's agents do that by themselves.
  - code: CHOICE_INVALID
    cause: >-
      A pod or a registration has chosen a [key type or a lifetime](../identities/use-an-identity.md#key-types-and-lifetimes) that is invalid, or a key type that
      `profile.keyTypes` lacks.
    remedy: Correct the pod's annotation or the registration, or add the type to `profile.keyTypes`.
  - code: NO_TRIAL
    cause: An agent asked for a [trial certificate](../operate/rotation.md#probes) while no new issuer was waiting to sign.
    remedy: None. The server neither logs nor counts this answer as a refusal.
  - code: LIFETIME_INVALID
    cause: The requested lifetime is out of range.
    remedy: Request a shorter lifetime, or none for the default.
  - code: JWT_NOT_ENABLED
    cause: The server's config has no `jwt` group.
    remedy: >-
      [Enable JWT-SVIDs](../identities/jwt.md) on every server.
  - code: AUDIENCE_INVALID
    cause: A request for a JWT-SVID has no audience, an empty one, too many, or one that is too long.
    remedy: Correct the audiences.
  - code: BUSY
    cause: The server is overloaded, or the caller has exceeded a rate limit in `admission`.
    remedy: Clients retry. If the code persists, add servers or lengthen the lifetime of SVIDs.
  - code: NOT_READY
    cause: >-
      The server has no usable issuer, cannot write its audit log, or cannot reach a service that the request needs.
    remedy: Run `chancery status`.
  - code: REPLICA_CUT_OFF
    cause: >-
      This server has lost the API server, or cannot publish what another has. The agent tries another server first.
    remedy: Nothing, if other servers work. Otherwise see [what survives an outage](../operate/outages.md).
  - code: AGENT_UNSUPPORTED
    cause: The agent is from before 0.9.0, so it gets no new roots, CRLs or policies.
    remedy: "[Upgrade](../install/upgrades.md) the agent."
  - code: MOVE
    cause: >-
      This is not a refusal. The server closed an agent's stream normally, because the stream was old or the server is
      stopping.
    remedy: Nothing. The agent reconnects.
  - code: SIGNING_FAILED
    cause: The server accepted the request, but signing failed. This code appears in the audit log.
    remedy: Read the record's detail, and run `chancery status` to check the key store.
  - code: INTERNAL
    cause: The server had an unexpected error.
    remedy: Read the server's log, and report the error.
- title: Enrollment
  introduction: |
    A server gives these codes when a [machine enrolls](../identities/machines.md), or when a cluster [joins a parent CA](../clusters/layouts.md).
    Enrollment also uses the `TOKEN_` and `IDENTITY_` codes of [certificate requests](#certificate-requests), for join
    tokens and OIDC tokens.
  codes:
  - code: JOIN_TOKEN_UNKNOWN
    cause: The join token was deleted or replaced, or never existed.
    remedy: Create a new token.
  - code: TOKEN_REPLAYED
    cause: The join token or OIDC token has already been used.
    remedy: Use a new token for each enrollment. If the first use was not yours, evict that machine.
  - code: KEY_REPLACED
    cause: A cluster sent a new join token with a key that `downstream add --replace` has replaced.
    remedy: The cluster makes a new key by itself. If it does not, install a new CA there.
  - code: TOKEN_LIFETIME
    cause: The OIDC token is valid for longer than the enrollment method allows.
    remedy: Request a token with a shorter lifetime.
  - code: CLAIM_MISMATCH
    cause: A claim is missing, fails the method's check, or does not fit one of its templates.
    remedy: Compare the credential's claims with the method in the server's config.
  - code: CERTIFICATE_INVALID
    cause: The machine's certificate is malformed, is not from a trusted CA, or is not for client authentication.
    remedy: >-
      Read the details in the server's log. If it names an unknown authority that you trust, add that CA to the method's
      `roots`.
  - code: CERTIFICATE_EXPIRED
    cause: The machine's certificate has expired or is not valid yet.
    remedy: Renew the certificate, or correct the clock.
  - code: CERTIFICATE_REVOKED
    cause: The machine's certificate is revoked.
    remedy: Give the machine a new certificate.
  - code: POSSESSION_INVALID
    cause: >-
      The certificate's key did not sign this enrollment in the last 5 minutes, or the TPM's answer is wrong or older
      than that.
    remedy: Check that the key belongs to the certificate, and correct the machine's clock.
  - code: INSTANCE_IDENTITY_INVALID
    cause: The EC2 identity document is malformed, or is not signed by a key in the method's `certificates`.
    remedy: Add AWS's certificate for the instance's region.
  - code: INSTANCE_TOO_OLD
    cause: The EC2 instance started longer ago than the method's `maxAge`.
    remedy: Stop and start the instance, or raise `maxAge`.
  - code: INSTANCE_ENROLLED
    cause: The EC2 instance has already enrolled another key.
    remedy: Follow the advice in the message. If the first enrollment was not yours, evict that machine.
  - code: ENDORSEMENT_KEY_UNKNOWN
    cause: The TPM's endorsement key is not listed, has no certificate, or is not RSA 2048.
    remedy: Add the output of `chancery machine ek-hash` to the method, or provide the key's certificate.
  - code: METHOD_UNKNOWN
    cause: The server has no enrollment method of that name for this kind of credential.
    remedy: Compare the name with the server's config.
  - code: ENROLLMENT_MALFORMED
    cause: The request does not parse, or is not signed by the machine's key.
    remedy: Enroll with `chancery join` or the agent.
  - code: MACHINE_NAME_TAKEN
    cause: Another machine is enrolled under the name.
    remedy: Choose another name. `chancery machine list` shows the names in use.
  - code: MACHINE_EVICTED
    cause: An admin has evicted the machine.
    remedy: Run `chancery machine allow`, and enroll again.
  - code: MACHINE_LIMIT
    cause: The store has no room for more machines.
    remedy: Remove unused machines and registrations. See [the limits](limits.md#servers).
  - code: MACHINE_NOT_ENROLLED
    cause: >-
      The machine never enrolled, was evicted or purged, or its enrollment expired or was replaced by another key.
    remedy: Enroll the machine again.
- title: Workload API and SDS
  introduction: |
    An agent refuses a local process with `PermissionDenied` and one of these codes. The two that end in `_unavailable`
    come with `Unavailable` instead, because the process may well be entitled. The agent's log has the details, and
    `chancery_agent_attestation_failures_total` counts the refusals by code.
  codes:
  - code: uid_not_allowed
    cause: The process's user may not use a sidecar agent.
    remedy: Add the user to the agent's `allowUIDs`.
  - code: not_in_a_pod
    cause: >-
      The caller of a node agent is a host process, a static pod or the agent's own pod, or the agent does not know the
      node's cgroup layout.
    remedy: For a custom layout, set `node.cgroupRoot`.
  - code: svid_not_issued
    cause: A volume with files waits for an SVID, and the last request for one failed.
    remedy: Read the cause in the pod's Events.
  - code: pod_not_on_node
    cause: The server did not list the caller's pod for this node within 3 seconds.
    remedy: Check whether the pod was force-deleted.
  - code: pod_list_unavailable
    cause: >-
      The node agent has no current list of pods. No server is reachable or ready, the server's pod watch is down, or
      the agent is not in `nodeAgents`.
    remedy: Read the agent's log.
  - code: not_registered
    cause: No [registration](../identities/machines.md#registrations) matches the process.
    remedy: Compare the process with the selectors in `chancery registration list`.
  - code: proxy_outdated
    cause: The agent does not configure a proxy whose release or bootstrap is too old.
    remedy: Restart the pod, so that it gets the current proxy. `chancery why` has the details.
  - code: registrations_unavailable
    cause: The machine's agent has no cached registrations, and no server listed them within 3 seconds.
    remedy: Check the agent's connection to the servers.
  - code: identity_withdrawn
    cause: An open stream has lost its last identity.
    remedy: Check whether its registration was deleted or its identity was revoked.
  - code: identity_of_the_agent
    cause: >-
      A broker asked for a workload whose only identity is the agent's own. The agent never gives that to a broker.
    remedy: Give the workload an identity of its own.
  - code: machine_evicted
    cause: The machine was evicted, or its enrollment expired or was replaced.
    remedy: Enroll the machine again. After an eviction, first run `chancery machine allow`.
  - code: process_not_visible
    cause: >-
      The agent cannot read the caller's entry in `/proc`. The process is in another PID namespace, is hidden, or is
      gone.
    remedy: Run the agent in the host's PID namespace. In Kubernetes, that is `hostPID`.
  - code: process_exited
    cause: The process that opened the connection has exited.
    remedy: Connect from the process that uses the socket.
  - code: process_changed_user
    cause: The process changed its user after it connected, so the agent cannot rely on its supplementary groups.
    remedy: Connect after the change of user.
  - code: process_changed_binary
    cause: The process executed the binary of a `path` or `sha256` selector after it connected.
    remedy: Open a new connection from that binary.
  - code: account_lookup_failed
    cause: The agent could not read the user or group database.
    remedy: Repair the database, or select by numeric ID.
  - code: unit_unknown
    cause: The agent cannot find the caller's systemd unit, because the agent has its own cgroup namespace.
    remedy: Run the agent in the host's cgroup namespace.
  - code: binary_unreadable
    cause: The agent could not read the caller's executable.
    remedy: Give the agent `CAP_SYS_PTRACE` and `CAP_DAC_READ_SEARCH`.
  - code: binary_deleted
    cause: The file of a `path` selector was replaced while the process ran, for example by an upgrade.
    remedy: Restart the process.
  - code: binary_too_large
    cause: The executable is too large to hash for a `sha256` selector.
    remedy: Use another selector.
  - code: container_unknown
    cause: The container has just exited, or the agent is not in the host's cgroup namespace.
    remedy: Run the agent on the host. See [containers](../identities/machines.md#docker-and-podman-containers).
  - code: container_engine_unavailable
    cause: Docker or Podman is down, or did not answer within 5 seconds.
    remedy: Check the engine and its socket.
  - code: too_many_users
    cause: >-
      `chancery dev` has already served 100 different users.
    remedy: Restart it.
  - code: not_attested
    cause: The agent could not identify the caller for another reason.
    remedy: Read the agent's log.
- title: Validation of JWT-SVIDs
  introduction: |
    An agent rejects a token that an application passes to the Workload API's `ValidateJWTSVID` for one of these reasons. The
    application gets a message that describes the cause, and the code is a label of the agent's metrics. The application
    should refuse the request that carried the token.
  codes:
  - code: malformed
    cause: >-
      The token is too large, is not a JWS in compact form, or has a header or claims that are not JSON objects with
      unique names.
    remedy: Pass the token alone, without `Bearer`.
  - code: header
    cause: The header has a field other than `alg`, `kid` and `typ`, or has an invalid value.
    remedy: Have the client send a JWT-SVID, not another kind of JWT.
  - code: algorithm
    cause: The header names an algorithm that JWT-SVIDs may not use.
    remedy: Have the client send a JWT-SVID.
  - code: subject
    cause: The `sub` claim is not the SPIFFE ID of a workload.
    remedy: Have the client send a JWT-SVID.
  - code: trust_domain
    cause: The agent has no JWT keys for the token's trust domain.
    remedy: >-
      [Federate](../clusters/federation.md) with that domain, if you trust it.
  - code: key
    cause: The token's key is not in the bundle. It may have been retired or marked as compromised.
    remedy: Have the client fetch a new token.
  - code: signature
    cause: The signature does not verify.
    remedy: Have the client fetch a new token.
  - code: expiry
    cause: The `exp` claim is missing or is not a number.
    remedy: Have the client send a JWT-SVID.
  - code: expired
    cause: The token has expired.
    remedy: Have the client fetch a new token, and compare the clocks.
  - code: not_yet_valid
    cause: The `nbf` claim is in the future or is not a number.
    remedy: Compare the clocks.
  - code: audience
    cause: The `aud` claim is missing, or lacks the expected audience.
    remedy: Have the client request a token for this service's audience.
  - code: revoked
    cause: The token's identity is revoked, or the token is from before that identity was restored.
    remedy: Look for the identity in `chancery revoke list`. After a restore, have the client fetch a new token.
- title: Broker API
  introduction: |
    An agent gives these codes to a client of the [Broker API](../integrations/envoy.md#the-broker-api). They also appear in the agent's
    log and in `chancery_agent_broker_refusals_total`. The gRPC status code is in parentheses.
  codes:
  - code: BROKER_HEADER_MISSING
    cause: >-
      The call lacks the metadata `broker.spiffe.io: true` (`InvalidArgument`).
    remedy: Send that metadata with every call.
  - code: BROKER_UNAUTHENTICATED
    cause: >-
      The broker's certificate is missing, is not from an issuer of this CA, had expired at the handshake, or is revoked
      (`Unauthenticated`, or a failed handshake).
    remedy: Connect with a current SVID.
  - code: BROKER_NOT_LISTED
    cause: The broker's identity is not allowed to use the API (`PermissionDenied`).
    remedy: Add it to `broker.ids`.
  - code: BROKER_NOT_ATTESTED
    cause: The calling process does not have the certificate's identity on this host (`PermissionDenied`).
    remedy: Have the broker fetch its own SVID from this agent. A copied SVID is not enough.
  - code: BROKER_REVOKED
    cause: The broker's current SVID is revoked (`PermissionDenied`).
    remedy: See `chancery revoke list`.
  - code: BROKER_REQUEST_INVALID
    cause: The audiences or the SPIFFE ID in a request for a JWT-SVID are invalid (`InvalidArgument`).
    remedy: Correct the request.
  - code: AGENT_NOT_READY
    cause: The agent has no list of its workloads, or cannot get an SVID that the call needs (`Unavailable`).
    remedy: Retry, and check the agent's connection to the servers.
  - code: WORKLOAD_REFERENCE_INVALID
    cause: >-
      The reference is missing, is malformed, has an unsupported type, or is a PID from another namespace
      (`InvalidArgument`).
    remedy: Correct the reference.
  - code: WORKLOAD_NOT_FOUND
    cause: There is no such process, or no such pod appeared on this node within 3 seconds (`NotFound`).
    remedy: Check that the workload runs on this node.
  - code: WORKLOAD_NOT_ENTITLED
    cause: The workload has no identity, or not the requested one (`PermissionDenied`).
    remedy: Check the workload's service account or registration.
- title: Kubernetes signers
  introduction: |
    The server writes these codes into the conditions of a PodCertificateRequest or a CertificateSigningRequest that it
    answers. See [Kubernetes' certificate APIs](../integrations/kubernetes.md). On a CertificateRequest of
    [cert-manager](../identities/secrets.md), the code begins the message of the condition `Ready`.
  codes:
  - code: Issued
    cause: This is not a refusal. The server has issued the certificate.
    remedy: Nothing.
  - code: UnsupportedKeyType
    cause: The server does not sign this type of key.
    remedy: Use a `keyType` such as `ECDSAP256`, or change a Certificate's `privateKey`.
  - code: InvalidUnverifiedUserAnnotations
    cause: The pod's volume has `userAnnotations`, which the signer does not support.
    remedy: Remove them.
  - code: InvalidRequest
    cause: >-
      The PKCS #10 request is malformed, is too large or has a wrong signature, or `maxExpirationSeconds` is too small.
      A Certificate's `duration` or `issuerRef` is invalid.
    remedy: Correct what the message names.
  - code: RequesterNotAllowed
    cause: The Kubernetes user may not use this signer, or no Certificate is waiting for the CertificateRequest.
    remedy: Add the user to `signing.csrSigner.requesters`, or create a Certificate instead of the request.
  - code: NamesNotAllowed
    cause: >-
      The request names an ID that the requester may not have, or has other names than one SPIFFE ID. A pod's request
      must have no names. A Certificate asks for a name that its namespace does not own.
    remedy: Correct the names, the requester's `ids`, or `certManager.grants`.
  - code: UnsupportedUsages
    cause: The request has a key usage that an SVID may not have, or a Certificate sets `isCA`.
    remedy: Use only the usages that the message lists.
  - code: QuotaExceeded
    cause: The namespace has more Certificates than its quota.
    remedy: Delete some, or raise `certManager.quota`.
  - code: Pending
    cause: A CertificateRequest cannot be signed now. Its message begins with a code such as `NOT_READY` or `BUSY`.
    remedy: Remove the cause that the message names. The server tries again within 30 seconds.
  - code: Failed
    cause: A CertificateRequest is refused. Its message begins with one of the codes above.
    remedy: Correct the Certificate. After a change of its config, the server retries by itself.
  - code: Signing
    cause: This is not a refusal. The ClusterIssuer `chancery` is ready.
    remedy: Nothing.
  - code: NotReady
    cause: The ClusterIssuer `chancery` cannot sign, for example because the state has an older format.
    remedy: Do what its message says.
- title: Registrations
  introduction: |
    The server refuses a change of [registrations](../identities/machines.md#registrations) with one of these codes, or with the code of a
    [DNS name](#dns-names). It then changes nothing, and writes the code to the audit log.
  codes:
  - code: FILE_INVALID
    cause: The file of registrations is malformed or too large.
    remedy: Correct what the message names.
  - code: REGISTRATION_INVALID
    cause: A value of a registration is malformed or too large.
    remedy: Correct what the message names.
  - code: REGISTRATION_CONFLICT
    cause: >-
      Two different registrations have the same ID, target and selectors, or another admin changed one in the meantime.
    remedy: Remove the duplicate, or repeat the command.
  - code: REGISTRATION_UNKNOWN
    cause: No registration has this ID. An update gives a registration a new one.
    remedy: Look up the ID with `chancery registration list`.
  - code: REGISTRATION_LIMIT
    cause: There are [too many registrations](limits.md#servers), or the change is too large for the store.
    remedy: Remove unused registrations, or apply the change in parts.
  - code: OUT_OF_SCOPE
    cause: A value is outside the caller's [scopes](../operate/admin.md#administration-by-teams), others also use the machine or group, or `scopes[].mint` is off.
    remedy: Use the scope's names, or ask an admin.
  - code: AFFECTS_TEAM
    cause: A change would [lock a team out](../operate/admin.md#shared-machines), or prune its registrations.
    remedy: Answer the command's question.
  - code: MINT_REFUSED
    cause: The ID is revoked, or belongs to an admin, a server, an agent or a broker.
    remedy: Mint another ID.
  - code: ENTRY_UNSUPPORTED
    cause: An entry that was exported from SPIRE has no equivalent.
    remedy: Change the entry, or apply the others with `--skip-unsupported`.
- title: DNS names
  introduction: |
    The server checks [DNS names](../traffic/naming.md#dns-names-for-pods) when it stores a registration, and again for each certificate. It writes
    each refusal to the audit log.
  codes:
  - code: NAME_RESERVED
    cause: >-
      The name is in `deny`, or would authenticate a server, istiod, a webhook or a Linkerd proxy. A registration then
      gets no certificate. A pod gets a certificate without the name.
    remedy: Use another name.
  - code: NAME_NOT_ALLOWED
    cause: >-
      The name is not in `allow`, or the issuer's name constraints exclude it. A registration then gets no certificate.
      A pod gets a certificate without the name, or none if name constraints exclude it.
    remedy: Add the name to `dnsNames.allow`, or use a name that the issuer may sign.
  - code: NAMES_UNAVAILABLE
    cause: >-
      The server does not know which names are reserved. It has never read a cluster, has not read it for a minute (in
      an [API server outage](../operate/outages.md), for `maxOutage`), or could not read the file `server-names` at startup. It
      issues no certificates with DNS names. Other SVIDs are not affected.
    remedy: Restore the server's access to the cluster. Agents keep their certificates and retry.
- title: Admin API
  introduction: |
    The server writes a refused [admin call](../operate/admin.md) to the audit log as a `denied` record with one of these codes.
    `chancery_ca_admin_refusals_total` counts them.
  codes:
  - code: admin_no_credential
    cause: The call has no credential that the server accepts.
    remedy: >-
      [Get a credential](../operate/admin.md).
  - code: admin_bad_credential
    cause: The call's credential is invalid.
    remedy: Get a new credential.
  - code: admin_untrusted
    cause: The admin's SVID does not verify against this CA.
    remedy: Check that the credential is for this server's CA.
  - code: admin_expired
    cause: The admin's SVID or Kubernetes session has expired.
    remedy: Get a new one. If it is new, compare the clocks.
  - code: admin_revoked
    cause: The admin's SVID or identity is revoked.
    remedy: See `chancery revoke list` on the server's socket.
  - code: admin_tainted
    cause: The admin's SVID chains through a key that was marked as compromised.
    remedy: Get a new credential through the server's socket.
  - code: admin_not_ready
    cause: The server is still loading revocations.
    remedy: Retry, or use the server's socket.
  - code: admin_no_role
    cause: The caller is neither an admin nor a viewer.
    remedy: Give the identity a role.
  - code: admin_viewer
    cause: The caller is a viewer, and the call needs an admin.
    remedy: Use an admin's credential.
  - code: admin_scope
    cause: The call is not one that a [scoped admin](../operate/admin.md#administration-by-teams) may make, or it reaches outside the caller's scopes.
    remedy: Use the scope's names, or ask an admin.
  - code: admin_unix_user
    cause: The Unix user may not use the admin socket.
    remedy: Run the command as the server's user.
  - code: admin_unknown_session
    cause: The Kubernetes session has an invalid name, or does not exist in the server's cluster.
    remedy: Check that the kubeconfig's context is the server's cluster.
  - code: admin_wrong_signer
    cause: The Kubernetes session is a request to another signer.
    remedy: Run the command again, to create a new session.
  - code: admin_wrong_key
    cause: The Kubernetes session is for another key than the caller's.
    remedy: Run the command again, to create a new session.
  - code: admin_not_yet_valid
    cause: The Kubernetes session was created in the future, by the server's clock.
    remedy: Compare the clocks in the cluster.
  - code: admin_api_unavailable
    cause: The server cannot ask the API server about the session.
    remedy: Retry, or use the server's socket.
  - code: admin_rate_limited
    cause: The server gets more than 5 new Kubernetes sessions a second.
    remedy: Retry.
  - code: admin_unknown_rpc
    cause: The server has no role for this RPC, which is a bug.
    remedy: Report it.
- title: Following SPIRE
  introduction: |
    The server refuses a bundle from [SPIRE](../move-in/spire.md) with one of these codes. It then changes nothing, and
    writes the code to the audit log.
  codes:
  - code: BUNDLE_INVALID
    cause: The bundle is neither a SPIFFE bundle nor PEM, or has an invalid root or key.
    remedy: Export the bundle from SPIRE again.
  - code: BUNDLE_EMPTY
    cause: The bundle has no root, or only Chancery's own roots and keys.
    remedy: Check that the bundle is SPIRE's.
  - code: BUNDLE_TOO_LARGE
    cause: SPIRE's part of the bundle has more than 64 roots, 64 JWT keys or 128 KiB.
    remedy: Remove unused roots and keys from SPIRE's bundle.
  - code: BUNDLE_OLDER
    cause: The bundle's sequence number has decreased.
    remedy: If SPIRE was restored from a backup, use `--force`.
  - code: BUNDLE_OF_OTHER_DOMAIN
    cause: The bundle's roots name another trust domain.
    remedy: If they are the roots of SPIRE's upstream CA, use `--force`.
  - code: ENDPOINT_INVALID
    cause: The settings of the bundle endpoint are invalid.
    remedy: Correct what the message names.
  - code: FETCH_FAILED
    cause: The bundle endpoint did not answer, or its certificate did not verify.
    remedy: Check the endpoint's address, network and certificate.
  - code: NOT_FOLLOWING
    cause: An update arrived after SPIRE's roots were dropped.
    remedy: Stop the job that sends updates.
  - code: MIGRATION_IN_PROGRESS
    cause: A [trust domain migration](../operate/migration.md) is in progress.
    remedy: Finish the migration first.
- title: Status of policies and routes
  introduction: |
    These reasons appear in the conditions of [policies](../traffic/policy.md) and routes, in `chancery policy status`, and in
    Kubernetes Events.
  codes:
  - code: Valid
    cause: The object is valid.
    remedy: Nothing.
  - code: Accepted
    cause: The route's parent has accepted it.
    remedy: Nothing.
  - code: ValidWithWarnings
    cause: The object is in effect, but may not do what it says.
    remedy: Read the warnings in the message.
  - code: Invalid
    cause: >-
      The object is invalid. The message says what is in effect instead, which may be a denial of all traffic to its
      target.
    remedy: Correct the object.
  - code: Closed
    cause: >-
      The object is invalid or exceeds a limit, so traffic to its targets is denied. This is the reason of an Event.
    remedy: Correct the object, or stay within [the limits](limits.md#each-namespace).
  - code: LastGoodCounts
    cause: The object is invalid, and its last valid version remains in effect.
    remedy: Correct the object.
  - code: UnsupportedValue
    cause: The route is invalid, and its last valid version remains in effect.
    remedy: Correct the route.
  - code: NoMatchingParent
    cause: The route's reference to its parent matches nothing.
    remedy: Correct `parentRefs`.
  - code: ResolvedRefs
    cause: Everything that the object refers to exists.
    remedy: Nothing.
  - code: Unresolved
    cause: The object refers to something that cannot be resolved.
    remedy: Create what the message names, or correct the reference.
  - code: Attached
    cause: The object selects at least one workload.
    remedy: Nothing.
  - code: NoWorkload
    cause: The object selects no known workload, or no port of one.
    remedy: Check its selector or its target references.
  - code: Programmed
    cause: The proxies have the object.
    remedy: Nothing.
  - code: Pending
    cause: Only some of the agents have applied the object so far.
    remedy: Wait. If the reason persists, run `chancery status`.
  - code: Rejected
    cause: A proxy or an agent has rejected the object.
    remedy: Read the error in the message.
  - code: NotEnforced
    cause: A selected pod has [no proxy that enforces the object](enforcement.md).
    remedy: Give the pod such a proxy, or narrow the policy.
  - code: NoAgent
    cause: The leader cannot confirm that any proxy has the object.
    remedy: Check that the selected pods have proxies, and that their agents are connected.

- title: Status of ClusterSPIFFEIDs
  introduction: |
    These reasons appear in the condition of a [ClusterSPIFFEID](../move-in/spire.md#status), besides
    `Accepted` and `Invalid`.
  codes:
  - code: UnsupportedField
    cause: The object sets `admin`, `downstream` or an unknown field, so no pod gets its ID.
    remedy: Remove the field.
  - code: PodsRefused
    cause: Some of the selected pods lack the ID or a DNS name. The message has an example.
    remedy: Correct the templates or the pods. `chancery spire pods` lists those that SPIRE would serve.
  - code: NotFederated
    cause: The object federates with a trust domain whose bundle the server does not fetch.
    remedy: Add that trust domain to the server's `federation`.

# The search for codes also finds these strings.
other:
  asked: why a rotation started
  compromised: why a rotation started
  files: why a rotation started
  now: why a rotation started
  policy: why a rotation started
  undo: why a rotation started
  path: why the policy evaluator rejects a request
  privilegeWithdrawn: a revocation reason of RFC 5280
  chancery_closed: the name of a property in Envoy
