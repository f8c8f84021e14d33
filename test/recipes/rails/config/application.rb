# A Rails application that only migrates. docs/migration_tools.py adds recipe.rb and the migrations.
require "rails"
require "active_record/railtie"

class Shop < Rails::Application
  config.load_defaults 7.2
  config.root = File.expand_path("..", __dir__)
  config.eager_load = false
  class_eval File.read("config/recipe.rb")
end
