schemaFile: schema.zed
roles:
  auditor:
    permissions: [folder#view, document#view]
