# Configures Debian's Redmine for a container. It runs in the root of the image's files.
app=usr/share/redmine instance=var/lib/redmine/default
mkdir -p $instance/config
install -d -o 33 -g 33 var/lib/redmine $instance/log $instance/tmp $instance/public $instance/plugins www/uploads
printf 'root:x:0:\nwww:x:33:\n' >etc/group
printf 'production:\n  adapter: postgresql\n  encoding: utf8\n  connect_timeout: 10\n' >$instance/config/database.yml
printf 'production:\n  attachments_storage_path: /www/uploads\n  email_delivery: {delivery_method: test}\n' >$instance/config/configuration.yml
echo only-for-tests >$instance/config/secret_key.txt

# Debian's assets link to those of other packages.
rm -r $app/app/assets
cp -rL /$app/app/assets $app/app
echo ':queues: [default, mailers]' >$app/config/sidekiq.yml

# The gems for development and tests are not installed.
sed -i '/^group :\(development\|test\)/,/^end/d' $app/Gemfile
printf 'gem "puma"\ngem "sidekiq"\n' >$app/Gemfile.local
cat >$app/config/additional_environment.rb <<'END'
config.active_job.queue_adapter = :sidekiq if ENV["REDIS_URL"]
config.before_initialize { |app| app.config.assets.redmine_detect_update = false }
END
cat >$app/config/initializers/health.rb <<'END'
Rails.application.routes.prepend { get "up" => "rails/health#show" }
END

cat >$app/db/migrate/20250101000000_create_shop.rb <<'END'
class CreateShop < ActiveRecord::Migration[7.2]
  def up
    ActiveRecord::Base.descendants.each(&:reset_column_information)
    Redmine::DefaultData::Loader.load("en")
    Setting.rest_api_enabled = "1"
    admin = User.find_by!(login: "admin")
    admin.must_change_passwd, admin.mail_notification, admin.pref.no_self_notified = false, "all", false
    admin.save! && admin.pref.save!
    Project.create!(name: "Shop", identifier: "shop")
  end
end
END
