# Runs chief in Kubernetes. chief/docs/deploy.md explains the parts, and what to change.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: chief
spec:
  replicas: 3
  selector:
    matchLabels:
      app: chief
  template:
    metadata:
      labels:
        app: chief
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false # a Service named cos would inject variables that look like settings
      terminationGracePeriodSeconds: 30 # longer than preStop and COS_COMMAND_HANDLER_TIMEOUT together
      securityContext:
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: chief
          image: chief:1
          env:
            - name: COS_WRITE_SIDE_HOST
              value: bank-handler
            - name: COS_WRITE_SIDE_PORT
              value: "50051"
            - name: COS_SERVICE_NAME
              value: bank
            - name: COS_COMMAND_HANDLER_TIMEOUT
              value: "5"
            - name: GOMEMLIMIT # makes Go collect garbage before it reaches the memory limit below
              value: 400MiB
            - name: CHIEF_MANAGER_ADDRESS # only for kubectl exec and kubectl port-forward
              value: 127.0.0.1:9002
            - name: CHIEF_CONNECT
              valueFrom:
                secretKeyRef:
                  name: chief
                  key: CHIEF_CONNECT
          ports:
            - name: grpc
              containerPort: 9000
            - name: health
              containerPort: 8558
          livenessProbe:
            httpGet:
              path: /alive
              port: health
          readinessProbe:
            httpGet:
              path: /ready
              port: health
            periodSeconds: 2
          lifecycle:
            preStop:
              sleep:
                seconds: 5 # time for all nodes to stop routing new connections to this pod
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources:
            requests:
              cpu: 100m
              memory: 64Mi
            limits:
              memory: 512Mi
---
apiVersion: v1
kind: Service
metadata:
  name: chief
spec:
  selector:
    app: chief
  ports:
    - name: grpc
      port: 9000
      targetPort: grpc
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: chief
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow # otherwise no node could be drained while EventStore is down
  selector:
    matchLabels:
      app: chief
