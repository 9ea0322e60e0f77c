# Two NameServers, three controllers, and one group of three brokers that fails over. It needs no privileges, and runs on
# epoll where the container runtime forbids io_uring. docs/deploy/platforms.md says how to allow it.
# Without the Secret `uringmq-servers-security`, any pod can read and delete everything. With it, a scrape of the annotated
# ports needs https, ca.pem, and the metricsToken of its security.conf or the administrator's login.
# For a new cluster, use kubernetes.node.yaml, which is always secured and never puts two replicas on one host.
apiVersion: v1
kind: ConfigMap
metadata:
  name: uringmq
data:
  # Adds what differs between pods. Run-time changes are saved to the copy, and end with the container.
  start: |
    set -eu
    server=$1
    shift
    cat /etc/uringmq/common.conf "/etc/uringmq/$server.conf" >/tmp/server.conf
    case $server in
      broker) printf 'brokerIP1=%s\nbrokerIP2=%s\n' "$POD_IP" "$POD_IP" ;;
      controller) echo "controllerDLegerSelfId=n${POD_NAME##*-}" ;;
    esac >>/tmp/server.conf
    chmod 600 /tmp/server.conf
    if [ -f /run/secrets/uringmq/security.conf ]; then
      sed 's|Path=.*/|Path=/run/secrets/uringmq/|' /run/secrets/uringmq/security.conf >>/tmp/server.conf
    fi
    exec uringmq "$server" -c /tmp/server.conf "$@"
  common.conf: |
    # Without the Secret the servers have no users, and would not serve other pods.
    bindAddress=0.0.0.0
    metricsExporterType=PROM
    logFormat=json
  namesrv.conf: |
    kvConfigPath=/var/lib/uringmq/kvConfig.json
    readinessNeedsRoutes=true
  controller.conf: |
    controllerStorePath=/var/lib/uringmq/controller
    controllerDLegerGroup=uringmq
    controllerDLegerPeers=n0-controller-0.controller:9877;n1-controller-1.controller:9877;n2-controller-2.controller:9877
  broker.conf: |
    grpcPort=8081
    brokerName=broker-a
    storePathRootDir=/var/lib/uringmq/store
    namesrvAddr=namesrv-0.namesrv:9876;namesrv-1.namesrv:9876
    enableControllerMode=true
    controllerAddr=controller-0.controller:9877;controller-1.controller:9877;controller-2.controller:9877
    allAckInSyncStateSet=true
    minInSyncReplicas=2
    inSyncReplicas=2
    totalReplicas=3
---
apiVersion: v1
kind: Service
metadata:
  name: namesrv
spec:
  clusterIP: None
  # Servers must find each other before they can be ready.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: uringmq, app.kubernetes.io/component: namesrv}
  ports:
    - {name: remoting, port: 9876}
    - {name: http, port: 5557}
---
# For clients. It has only NameServers that have routes.
apiVersion: v1
kind: Service
metadata:
  name: namesrv-ready
spec:
  selector: {app.kubernetes.io/name: uringmq, app.kubernetes.io/component: namesrv}
  ports:
    - {name: remoting, port: 9876}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: namesrv
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: uringmq, app.kubernetes.io/component: namesrv}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: namesrv
spec:
  serviceName: namesrv
  replicas: 2
  podManagementPolicy: Parallel
  # Every broker registers within 30 s, so a restarted NameServer has all routes before the next one stops.
  minReadySeconds: 35
  selector:
    matchLabels: &labels {app.kubernetes.io/name: uringmq, app.kubernetes.io/component: namesrv}
  template:
    metadata:
      labels: *labels
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "5557"}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 120
      securityContext:
        runAsNonRoot: true
        runAsUser: 10911
        fsGroup: 10911
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: *labels}}
      containers:
        - name: namesrv
          image: uringmq:0.2.0
          command: [sh, /etc/uringmq/start, namesrv]
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
          ports:
            - {name: remoting, containerPort: 9876}
            - {name: http, containerPort: 5557}
          livenessProbe: {httpGet: {path: /healthz, port: http}, timeoutSeconds: 6, failureThreshold: 6}
          readinessProbe: {httpGet: {path: /readyz, port: http}, timeoutSeconds: 6, periodSeconds: 5}
          resources:
            requests: {cpu: "100m", memory: 256Mi}
            limits: {memory: 256Mi}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: data, mountPath: /var/lib/uringmq}
            - {name: config, mountPath: /etc/uringmq}
            - {name: tmp, mountPath: /tmp}
            - {name: security, mountPath: /run/secrets/uringmq, readOnly: true}
      volumes:
        - {name: config, configMap: {name: uringmq}}
        - {name: tmp, emptyDir: {}}
        - {name: security, secret: {secretName: uringmq-servers-security, optional: true, defaultMode: 0440}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Service
metadata:
  name: controller
spec:
  clusterIP: None
  # Servers must find each other before they can be ready.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: uringmq, app.kubernetes.io/component: controller}
  ports:
    - {name: remoting, port: 9877}
    - {name: http, port: 5557}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: controller
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: uringmq, app.kubernetes.io/component: controller}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: controller
spec:
  serviceName: controller
  replicas: 3
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: &labels {app.kubernetes.io/name: uringmq, app.kubernetes.io/component: controller}
  template:
    metadata:
      labels: *labels
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "5557"}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 120
      securityContext:
        runAsNonRoot: true
        runAsUser: 10911
        fsGroup: 10911
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: *labels}}
      containers:
        - name: controller
          image: uringmq:0.2.0
          command: [sh, /etc/uringmq/start, controller]
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
          ports:
            - {name: remoting, containerPort: 9877}
            - {name: http, containerPort: 5557}
          livenessProbe: {httpGet: {path: /healthz, port: http}, timeoutSeconds: 6, failureThreshold: 6}
          readinessProbe: {httpGet: {path: /readyz, port: http}, timeoutSeconds: 6, periodSeconds: 5}
          resources:
            requests: {cpu: "100m", memory: 256Mi}
            limits: {memory: 256Mi}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: data, mountPath: /var/lib/uringmq}
            - {name: config, mountPath: /etc/uringmq}
            - {name: tmp, mountPath: /tmp}
            - {name: security, mountPath: /run/secrets/uringmq, readOnly: true}
      volumes:
        - {name: config, configMap: {name: uringmq}}
        - {name: tmp, emptyDir: {}}
        - {name: security, secret: {secretName: uringmq-servers-security, optional: true, defaultMode: 0440}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Service
metadata:
  name: broker
spec:
  clusterIP: None
  # Only clients use this name. Brokers find each other by their pods' addresses.
  publishNotReadyAddresses: false
  selector: {app.kubernetes.io/name: uringmq, app.kubernetes.io/component: broker}
  ports:
    - {name: remoting, port: 10911}
    - {name: grpc, port: 8081}
    - {name: http, port: 5557}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: broker
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: uringmq, app.kubernetes.io/component: broker}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: broker
spec:
  serviceName: broker
  replicas: 3
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: &labels {app.kubernetes.io/name: uringmq, app.kubernetes.io/component: broker}
  template:
    metadata:
      labels: *labels
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "5557"}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 120
      securityContext:
        runAsNonRoot: true
        runAsUser: 10911
        fsGroup: 10911
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: *labels}}
      containers:
        - name: broker
          image: uringmq:0.2.0
          command: [sh, /etc/uringmq/start, broker]
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
          ports:
            - {name: remoting, containerPort: 10911}
            - {name: grpc, containerPort: 8081}
            - {name: http, containerPort: 5557}
          livenessProbe: {httpGet: {path: /healthz, port: http}, timeoutSeconds: 6, failureThreshold: 6}
          readinessProbe: {httpGet: {path: /readyz, port: http}, timeoutSeconds: 6, periodSeconds: 5}
          resources:
            requests: {cpu: "2", memory: 2Gi}
            limits: {cpu: "2", memory: 2Gi}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: data, mountPath: /var/lib/uringmq}
            - {name: config, mountPath: /etc/uringmq}
            - {name: tmp, mountPath: /tmp}
            - {name: security, mountPath: /run/secrets/uringmq, readOnly: true}
      volumes:
        - {name: config, configMap: {name: uringmq}}
        - {name: tmp, emptyDir: {}}
        - {name: security, secret: {secretName: uringmq-servers-security, optional: true, defaultMode: 0440}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 100Gi}}}
