rules:
  - {path: /, exact: true, access: optional}
  - {path: /login, access: public}
  - {path: /logout, access: public}
