apiServer:
  replicas: null
