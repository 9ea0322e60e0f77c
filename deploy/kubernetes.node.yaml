# A secured group of three nodes, each on another host. docs/deploy/platforms.md says how to create the Secret `mq-security`.
# It needs no privileges, and runs on epoll where the container runtime forbids io_uring.

# For clients. It has only ready pods.
apiVersion: v1
kind: Service
metadata:
  name: mq
spec:
  selector: {app.kubernetes.io/name: uringmq, app.kubernetes.io/instance: mq}
  ports:
    - {name: namesrv, port: 9876}
    - {name: grpc, port: 8081}
---
# Gives each pod its name. Nodes must find each other before they can be ready.
apiVersion: v1
kind: Service
metadata:
  name: mq-nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: uringmq, app.kubernetes.io/instance: mq}
  ports:
    - {name: http, port: 5557}
    - {name: http-control, port: 5558}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: mq
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: uringmq, app.kubernetes.io/instance: mq}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: mq
spec:
  serviceName: mq-nodes
  # One for each of --peers. To grow, add a group.
  replicas: 3
  # No pod is ready until its peers run.
  podManagementPolicy: Parallel
  # Clients refresh their routes every 30 s, so they know the current master before the next pod stops.
  minReadySeconds: 35
  selector:
    matchLabels: &labels {app.kubernetes.io/name: uringmq, app.kubernetes.io/instance: mq}
  template:
    metadata:
      labels: *labels
      # The scrape job also needs ca.pem, the server name mq, and the login of a user with Get on the cluster or the metricsToken.
      annotations: {prometheus.io/scrape: "true", prometheus.io/scheme: https, prometheus.io/port: "5557"}
    spec:
      automountServiceAccountToken: false
      # The variables of a Service named uringmq would be read as configuration keys.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 120
      securityContext:
        runAsNonRoot: true
        runAsUser: 10911
        fsGroup: 10911
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: *labels}}
      topologySpreadConstraints:
        - {maxSkew: 1, topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: *labels}}
      containers:
        - name: node
          image: uringmq:0.2.0
          args:
            - node
            - --peers=mq-0.$(DOMAIN),mq-1.$(DOMAIN),mq-2.$(DOMAIN)
            - --address=$(POD_NAME).$(DOMAIN)
            - --dir=/var/lib/uringmq/store
            - --security=/etc/uringmq/security
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: DOMAIN, value: mq-nodes.$(POD_NAMESPACE).svc}
            # `kubectl port-forward` connects to loopback.
            - {name: URINGMQ_BIND_ADDRESS, value: 0.0.0.0}
            - {name: URINGMQ_LOG_FORMAT, value: json}
          ports:
            - {name: namesrv, containerPort: 9876}
            - {name: controller, containerPort: 9877}
            - {name: broker, containerPort: 10911}
            - {name: grpc, containerPort: 8081}
            - {name: http, containerPort: 5557}
            - {name: http-control, containerPort: 5558}
          # The broker's HTTP port is closed while the node waits for its peers.
          livenessProbe: {httpGet: {path: /healthz, port: http-control}, timeoutSeconds: 6, failureThreshold: 6}
          readinessProbe: {httpGet: {path: /readyz, port: http}, timeoutSeconds: 6, periodSeconds: 5}
          resources:
            requests: {cpu: "2", memory: 2Gi}
            limits: {cpu: "2", memory: 2Gi}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: data, mountPath: /var/lib/uringmq}
            - {name: security, mountPath: /etc/uringmq/security, readOnly: true}
      volumes:
        - {name: security, secret: {secretName: mq-security, defaultMode: 0440}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 100Gi}}}
