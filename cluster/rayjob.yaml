# A RAFT run under KubeRay. It fits the schema of KubeRay 1.7.0, but has not run on Kubernetes.
# docs/guides/cluster.md#kubernetes says what to fill in.
apiVersion: ray.io/v1
kind: RayJob
metadata:
  name: haloforge
spec:
  entrypoint: python -m haloforge.raft --config /data/run.yaml --set cluster.gpus=1
  shutdownAfterJobFinishes: true
  rayClusterSpec:
    rayVersion: "2.61.0"
    authOptions: {mode: token}
    headGroupSpec:
      rayStartParams: &ray {object-store-memory: "1073741824", disable-usage-stats: "true"}
      template:
        spec:
          containers:
            - name: head
              image: &image registry.example.com/halo-forge:latest
              command: ["echo {} > ~/ray_bootstrap_config.yaml"]  # without it, Ray asks cloud metadata services
              securityContext: &sandbox  # docs/concepts/sandbox.md#in-containers
                capabilities: {add: [SYS_ADMIN]}
                seccompProfile: {type: Unconfined}
                appArmorProfile: {type: Unconfined}
              env:
                - {name: HALOFORGE_HOME, value: /data}
                - {name: HF_HOME, value: /data/huggingface}
                - {name: RAY_USAGE_STATS_REPORT_URL, value: "off"}  # else Ray reports that its statistics are off
              resources:
                limits: {cpu: 4, memory: 16Gi}
              volumeMounts:
                - {name: data, mountPath: /data}
          volumes:
            - name: data
              persistentVolumeClaim: {claimName: haloforge}
    workerGroupSpecs:
      - groupName: gpu
        replicas: 1
        minReplicas: 1
        maxReplicas: 1
        rayStartParams: *ray
        template:
          spec:
            containers:
              - name: worker
                image: *image
                securityContext: *sandbox
                resources:
                  limits: {cpu: 16, memory: 96Gi, amd.com/gpu: 1}  # or nvidia.com/gpu
